"""`zkd container`: a server that is configured by the variables of ZooKeeper's images."""
