"""The admin process, which does all work that no client request waits for.

Its main loop waits for no plugin: whatever can block has a thread.

| thread | work | modules |
|---|---|---|
| main | queries to the other processes; own metrics | `process`, `thread_queries`, `metrics` |
| web | the admin server, an asyncio loop with tornado | `web/`; `gate` authorizes requests |
| console | samples for the charts; the API's routes run in pools | `console/` |
| one per plugin | commit observers, exporters, traces | `observers`, `exporters`, `traces` |
| answers (4) | the topics that members ask about | `member_answers`, `own_views` |
| on request | asks the other members for their reports, for the verdict | `standing` |
| snapshots | the schedule; a child process takes each one | `snapshots`, `snapshot_child` |
| events | writes the events of all processes to timeline.jsonl | `process` |
| history | copies the log and the tree into the history | `history`, `callers` |
| callers | writes the table of callers to known-callers.json | `known_callers` |
| authors | copies the other members' callers into the history | `author_collector` |
"""
