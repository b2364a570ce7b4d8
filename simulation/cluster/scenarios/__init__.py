"""The kinds of runs in a campaign. Most seeds are short runs.

short_runs, gray_failures  a few kinds of faults; machines that are often degraded
overload, costs            a client that strains the members; what memory and time cost
absences                   members that catch up from the log on another member's disk
closed_links               connections between members that end, with and without a dead leader
filling                    disks that fill up with the members' data, and recovery from that
large_values               short values that take the code paths of large ones
restores                   backups and restores under load

The subject of each other `--kind`:

- disks, sick: damaged files, full and slow disks, one-way links
- ranges, backlog, transfer: computing time, memory and bandwidth, in a store that is scaled down
- filling: the members' own data fill small disks under load. After a delete, writes must succeed
  again, and no member may have exited.
- absence, replay: a member catches up from logs on disk that contain replaced entries or are
  damaged, and within its memory limit
- restore: restores under a running program
- founders: all initial members lose their disks
- minority: a minority has a lasting fault. After three seconds, no request may wait longer than
  250 ms.
- flapping: connections between members are reset or refused. The healthy leader must stay.
- long: all requests and nearly all faults together
"""
