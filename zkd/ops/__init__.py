"""The operations that the commands and the console perform on servers and their files.

| package | subject |
|---|---|
| `archive` | the file format of the history and of backups, and the recording of the history |
| `backup` | sending an archive to a destination, and its retention and verification there |
| `snapshots` | single snapshots of a server, in the formats of plugins |
| `restore` | returning a server or a subtree to a snapshot or to a moment of an archive |
| `apache` | import and export of Apache ZooKeeper's data directories |
| `migration` | replacing the Apache ZooKeeper server of this host, and the rollback |
| `local` | the server of this machine, through its files and private sockets |
| `client` | any server, through its client port |
| `ensemble` | several members: surveys, rolling restarts, reconfigurations |
| `diagnosis`, `sql` | reports on what a server does and did; SQL views of its data |
| `container` | the configuration from environment variables |
"""
