"""Processes, namespaces, calls and tables for the benchmarks. Uses only the standard library."""
