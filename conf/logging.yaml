# Logging configuration of a zkd server. Set log.config in zoo.cfg to the path of this file.
# Every key is optional. The file is reloaded on SIGHUP. If it has an error, the error is logged and
# the current settings are kept.

# Minimum level to log: debug, info, warning, error or critical.
level: info

# Levels by process (supervisor, frontend, peer, storage, admin) or by event name prefix. An event
# prefix takes precedence over a process, and a longer prefix over a shorter one.
levels:
  #frontend: debug
  #session: debug
  #client.refused: error
  library.message: warning

# Maximum lines per second for each event (and, for some events, for each client or path). Suppressed
# lines are summarised in one line with repeated=N. 0 means no limit. Debug lines are never limited.
rate: 20

# Log destinations. Each can have its own level and format.
outputs:
  # to: stderr, stdout, file, syslog or journald.
  # format: text (time level process event key=value ...) or json (one object per line).
  # priorities: yes prefixes each line with its priority for journald, such as <6>, and omits the
  # time; auto does so only if systemd has connected standard error to the journal.
  - to: stderr
    format: text
    priorities: auto

  # A file shared by all server processes. {server} is the name of the configuration.
  # At `size`, it is rotated to .1, .2 and so on, and `keep` old files are kept. Use size 0 with
  # logrotate. A new file gets the owner, group and mode of the previous file. In a directory
  # other than /var/log/zkd, set its group and its setgid bit (chmod g+s) to keep the group.
  #- to: file
  #  path: /var/log/zkd/{server}.log
  #  format: json
  #  size: 64MB
  #  keep: 5

  # Structured, searchable fields: journalctl ZKD_EVENT=session.expired ZKD_SESSION=0x...
  # An entry has MESSAGE, PRIORITY, ZKD_EVENT, ZKD_PROCESS, ZKD_SERVER, and each field as ZKD_NAME.
  # Remove the stderr output if you use this, or every line is logged twice.
  #- to: journald
  #  tag: zkd

  #- to: syslog
  #  address: /dev/log
  #  tag: zkd
  #  level: warning
