"""Applications that use ZooKeeper, run with faults: docs/development/applications.md."""
