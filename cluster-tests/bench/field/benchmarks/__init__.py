"""One module per benchmark. The first line of its docstring is its help text."""
