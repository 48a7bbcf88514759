"""Runs the commit observers of plugins: docs/plugins.md.

| module | job |
|---|---|
| `runner` | starts and stops all observers, and collects their metrics and pages |
| `delivery` | one observer's thread: batches, retries and gaps |
| `feed` | reads transactions from the log, and from the history after a purge |
| `cursor` | an observer's position on this server, in a file |
| `turn` | the lock and the position of an observer that runs once for the ensemble, in znodes |
| `authors` | adds the clients to such an observer's commits |
"""
