"""Building blocks of the device protocol, without I/O or clocks. Mirrors the Rust crate in `proto/session`."""
