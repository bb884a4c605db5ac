"""The tests in `cluster` need a cluster, which `cluster-tests/tests/integration/libraries/python.rs` starts."""

import os

collect_ignore = [] if "ROLLCALL_API" in os.environ else ["cluster"]
