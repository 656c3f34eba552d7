"""Every publishing step fails visibly, completes when it is repeated, and then has nothing left to do."""

import io
import json
import math
import zipfile

import pytest
from registries import HOST, sha256


def publish_with_interruption(clone, registries, command, *, after):
    registries.allowance = after
    clone.run(command, fails=True)
    assert len(registries.files) == after

    registries.allowance = math.inf
    clone.run(command)

    published = dict(registries.files)
    registries.allowance = 0
    clone.run(command)
    assert registries.files == published


def test_set_repository_again_leaves_only_the_new_address(clone):
    clone.run("git grep -iE 'former/place|raftq[.]invalid/|REPOSITORY_URL[# ]' -- ':!tests/system/release'", fails=True)
    for address in ("", "git@localhost:a/b", f"https://{HOST}/a", f"https://{HOST}/a/b|c"):
        assert "cannot use the address" in clone.run(f"scripts/dev/set-repository '{address}'", fails=True)
    assert clone.run(f"scripts/dev/set-repository {clone.url}/ && git diff && gofmt -l clients/go") == ""


def test_check_with_several_mistakes_names_them_all(clone):
    script = """
        trap 'git checkout --quiet .' EXIT
        sed -i 's/^version = .*/version = "0.0.1"/' clients/snakemake/pyproject.toml
        sed -i 's/^__version__ = .*/__version__ = "0.0.1"/' clients/python/src/raftq/__init__.py
        sed -i 's/^appVersion: .*/appVersion: 0.0.1/' packaging/helm/Chart.yaml
        GITHUB_REPOSITORY=other/fork scripts/publish check v0.0.2
    """

    error = clone.run(script, fails=True)

    assert all(mistake in error for mistake in ("snakemake", "__init__.py", "appVersion", "other/fork", "v0.0.2")), error


def test_check_with_prerelease_version_fails(clone):
    script = """
        trap 'git checkout --quiet .' EXIT
        sed -i 's/^version = .*/version = "1.0.0-rc.1"/' Cargo.toml
        scripts/publish check
    """
    assert "the version has a suffix" in clone.run(script, fails=True)


def test_publish_github_releases_every_file(clone, registries, packages):
    publish_with_interruption(clone, registries, "scripts/publish github ../packages", after=2)
    assert registries.files == {path.name: path.read_bytes() for path in packages.iterdir()}
    assert registries.metadata["release"]["draft"] is False


@pytest.mark.parametrize(("project", "count"), [("raftq", 1), ("raftq-server", 2), ("snakemake-executor-plugin-raftq", 1)])
def test_publish_pypi_uploads_only_that_project(clone, registries, packages, project, count):
    publish_with_interruption(clone, registries, f"scripts/publish pypi ../packages {project}", after=count - 1)
    assert len(registries.files) == count
    for wheel in registries.files.values():
        metadata = zipfile.ZipFile(io.BytesIO(wheel)).read(f"{project.replace('-', '_')}-{clone.version}.dist-info/METADATA")
        assert {f"Project-URL: Repository, {clone.url}", "License-File: LICENSE-MIT"} <= set(metadata.decode().splitlines())


def test_publish_npm_uploads_the_binaries_first(clone, registries, packages):
    publish_with_interruption(clone, registries, "cd .. && clone/scripts/publish npm packages", after=1)
    assert list(registries.files) == ["raftq-server-linux-x64", "raftq-server-linux-arm64", "raftq-server", "raftq"]
    for package in registries.files.values():
        manifest = json.loads(package)["versions"][clone.version]
        # Trusted publishing requires the address.
        assert manifest["repository"]["url"] == f"git+{clone.url}.git"
        assert "prepare" not in manifest.get("scripts", {})


def test_publish_crates_with_a_rate_limit_uploads_them_all(clone, registries):
    crates = json.loads(clone.run("cargo metadata --no-deps --format-version 1"))["packages"]
    assert all(crate["repository"] == clone.url and crate["description"] and crate["license"] for crate in crates)
    write_empty_workspace(clone, crates)
    command = "../workspace/scripts/publish crates"

    registries.allowance = 5
    assert "cannot publish raftq " in clone.run(command, fails=True)
    assert len(registries.files) == 5

    registries.refill = 1
    clone.run(command)
    assert set(registries.files) == {crate["name"] for crate in crates}
    clone.run(command)


def write_empty_workspace(clone, crates):
    """Keeps only the crates' dependencies on each other, because the mock registry has no third-party crates."""
    workspace = clone.home / "workspace"
    clone.run("mkdir ../workspace && cp -r scripts ../workspace && ln -s $PWD/{clients,packaging} ../workspace")
    for crate in crates:
        lines = ["[package]", *(f'{key} = "{crate[key]}"' for key in ("name", "version", "edition", "repository"))]
        lines += ['include = ["/lib.rs"]', "[lib]", 'path = "lib.rs"']
        for dependency in crate["dependencies"]:
            if "path" in dependency:
                table = f"{dependency['kind']}-dependencies" if dependency["kind"] else "dependencies"
                lines += [f"[{table}.{dependency['name']}]", f'path = "{workspace}/src/{dependency["name"]}"']
                lines += [] if dependency["req"] == "*" else [f'version = "{dependency["req"]}"', 'registry = "mock"']

        directory = workspace / "src" / crate["name"]
        if crate["name"] == "raftq":
            directory = workspace
            lines.append("[workspace]")
        directory.mkdir(parents=True, exist_ok=True)
        (directory / "Cargo.toml").write_text("\n".join(lines))
        (directory / "lib.rs").touch()
    clone.run("cd ../workspace && cargo generate-lockfile")


def test_publish_go_lets_users_build_the_quick_start(clone, registries):
    module = f"{clone.url.removeprefix('https://')}/clients/go"
    clone.run("scripts/publish go && scripts/publish go && mkdir ../hello")
    manual = (clone.root / "docs/clients/go.md").read_text()
    (clone.home / "hello/main.go").write_text(manual.split("```go\n")[1].split("```")[0])

    clone.run(f"cd ../hello && go mod init hello && go get {module}@v{clone.version} && go build")
    tracing = json.loads(clone.run(f"cd .. && go mod download -json {module}/otelraftq@v{clone.version}"))
    assert f"{module} v{clone.version}" in clone.run(f"cat '{tracing['GoMod']}'")


def test_publish_helm_uploads_a_chart_that_names_the_image(clone, registries):
    publish_with_interruption(clone, registries, "scripts/publish helm", after=0)
    manifests = clone.run(f"helm template oci://{HOST}/example/queue/charts/raftq --version {clone.version}")
    assert f"/example/queue:{clone.version}" in manifests


def test_publish_image_uploads_both_architectures(clone, registries, tmp_path):
    write_empty_image(tmp_path)
    clone.run(f"tar -C '{tmp_path}' -cf ../image.tar .")
    publish_with_interruption(clone, registries, "scripts/publish image ../image.tar", after=0)
    index = json.loads(registries.files[f"example/queue:{clone.version}"])
    assert [manifest["platform"]["architecture"] for manifest in index["manifests"]] == ["amd64", "arm64"]


def write_empty_image(directory):
    def store(kind, **fields):
        media_type = f"application/vnd.oci.image.{kind}.v1+json"
        contents = json.dumps({"schemaVersion": 2, "mediaType": media_type, **fields}).encode()
        (directory / "blobs/sha256" / sha256(contents)).write_bytes(contents)
        return {"mediaType": media_type, "digest": f"sha256:{sha256(contents)}", "size": len(contents)}

    (directory / "blobs/sha256").mkdir(parents=True)
    platforms = [{"os": "linux", "architecture": architecture} for architecture in ("amd64", "arm64")]
    images = [
        {**store("manifest", config=store("config", **platform), layers=[]), "platform": platform} for platform in platforms
    ]
    (directory / "index.json").write_text(json.dumps({"schemaVersion": 2, "manifests": [store("index", manifests=images)]}))
    (directory / "oci-layout").write_text('{"imageLayoutVersion": "1.0.0"}')
