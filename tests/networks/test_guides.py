"""The guides that need these libraries."""

import pytest
import test_pages


@pytest.mark.parametrize("path", test_pages.NETWORK_GUIDES, ids=lambda path: path.stem)
def test_guide(path, tmp_path):
    test_pages.test_page(path, tmp_path)
