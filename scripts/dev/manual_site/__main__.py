"""Writes the pages, the theme and the configuration of the site to a directory. scripts/dev/build-site runs this module."""

import argparse
import shutil
import sys
from pathlib import Path

from reference_pages.repository import ROOT, SourceError, read

from .navigation import navigation_toml
from .pages import DOCS, write_pages

HERE = Path(__file__).parent


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("project", type=Path)
    try:
        write_project(parser.parse_args().project)
    except SourceError as error:
        sys.exit(str(error))


def write_project(project: Path) -> None:
    shutil.copytree(DOCS / "images", project / "docs/images")
    shutil.copytree(HERE / "assets", project / "docs/assets")
    shutil.copy(ROOT / "src/server/ui/icon.svg", project / "docs/assets")
    shutil.copytree(HERE / "theme", project / "theme")
    write_pages(project / "docs")
    config = read(HERE / "zensical.toml").replace("[project]\n", f"[project]\nnav = {navigation_toml()}\n", 1)
    (project / "zensical.toml").write_text(config, encoding="utf-8")


main()
