"""Leader election: Apache ZooKeeper's FastLeaderElection, and zkd's additions."""
