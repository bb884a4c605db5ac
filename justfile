# Common tasks; CONTRIBUTING.md explains them. No recipe selects a single package, because that changes
# the features of its dependencies and rebuilds them.

# List the recipes.
default:
    @just --list

# Format the code.
fmt:
    cargo fmt --all

# Check formatting and lints.
check:
    cargo fmt --all --check
    cargo clippy --workspace --all-targets -- -D warnings

# Run the tests of the product's crates, including smoke tests on three nodes.
test *filter:
    cargo test -- {{ filter }}

# Run only unit tests, property tests and golden scripts.
test-unit *filter:
    cargo test --lib -- {{ filter }}

# Run black-box tests of a single node and the CLI.
test-node *filter:
    cargo test --test node -- {{ filter }}

# Run integration tests and fault scenarios on clusters of real processes.
test-cluster *filter:
    RUST_TEST_THREADS=10 cargo test --workspace --test integration -- {{ filter }}

# Run all checks required for a merge.
ci:
    .ci/run

# Run the further checks required for a release, or only the named steps.
release-check *steps:
    .ci/release-check {{ steps }}
