# shellcheck shell=bash
# Provides Node.js and the pinned dependencies of the package in the current directory.
# shellcheck source=scripts/lib/toolchains
. "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib/toolchains"

install_node_modules() {
  ! cmp --quiet package-lock.json node_modules/.installed-lock || return 0
  can_install || fail "cannot install the npm packages: RAFTQ_INSTALL is set to no"
  say "installing the npm packages in $PWD"
  npm ci --ignore-scripts --no-audit --no-fund --prefer-offline >&2 && cp package-lock.json node_modules/.installed-lock
}

need_node
with_cache_lock typescript install_node_modules || fail "cannot install the npm packages in $PWD: see the error above"
