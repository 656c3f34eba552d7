"""Generated tests of the guarantees, on the setup that the manual recommends. See docs/internals/guarantee-tests.md."""
