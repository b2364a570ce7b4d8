"""Diagnoses a cluster from outside, for `coord doctor` and the console.

members           the status of each member, and the leader's list of members
clusters, links   which cluster each member belongs to, and which members can reach each other
cluster_facts     reads clocks, progress and hashes of the data
comparison        compares the members' data, one slice at a time
cluster_findings  turns these facts into findings
catching_up       describes a member's progress
network_findings  finds broken and lossy links
renewal_findings  finds overdue backups and certificates
finding           a finding and its severity
"""
