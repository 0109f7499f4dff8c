"""The guide, from `cargo new` to a scored write."""

import test_pages
from harness import ROOT


def test_guide(tmp_path, monkeypatch):
    monkeypatch.setenv("REPOSITORY", str(ROOT))
    test_pages.test_page(test_pages.BURN_GUIDE, tmp_path)
