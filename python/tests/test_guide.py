"""The guide to typed definitions, which needs this package."""

import test_pages


def test_the_guide(tmp_path):
    test_pages.test_page(test_pages.PYTHON_GUIDE, tmp_path)
