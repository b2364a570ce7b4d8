"""The paths of the JSON interface."""

from collections.abc import Mapping

from coord.gateway.rpc.services import Call

PATHS = {
    "etcdserverpb.KV": {
        "Range": "kv/range", "Put": "kv/put", "DeleteRange": "kv/deleterange", "Txn": "kv/txn",
        "Compact": "kv/compaction",
    },
    "etcdserverpb.Watch": {"Watch": "watch"},
    "etcdserverpb.Lease": {
        "LeaseGrant": "lease/grant", "LeaseRevoke": "lease/revoke",
        "LeaseKeepAlive": "lease/keepalive", "LeaseTimeToLive": "lease/timetolive",
        "LeaseLeases": "lease/leases",
    },
    "etcdserverpb.Cluster": {
        "MemberAdd": "cluster/member/add", "MemberRemove": "cluster/member/remove",
        "MemberUpdate": "cluster/member/update", "MemberList": "cluster/member/list",
        "MemberPromote": "cluster/member/promote",
    },
    "etcdserverpb.Maintenance": {
        "Alarm": "maintenance/alarm", "Status": "maintenance/status",
        "Defragment": "maintenance/defragment", "Hash": "maintenance/hash",
        "HashKV": "maintenance/hashkv", "Snapshot": "maintenance/snapshot",
        "MoveLeader": "maintenance/transfer-leadership", "Downgrade": "maintenance/downgrade",
    },
    "etcdserverpb.Auth": {
        "AuthEnable": "auth/enable", "AuthDisable": "auth/disable", "AuthStatus": "auth/status",
        "Authenticate": "auth/authenticate", "UserAdd": "auth/user/add",
        "UserGet": "auth/user/get", "UserList": "auth/user/list",
        "UserDelete": "auth/user/delete", "UserChangePassword": "auth/user/changepw",
        "UserGrantRole": "auth/user/grant", "UserRevokeRole": "auth/user/revoke",
        "RoleAdd": "auth/role/add", "RoleGet": "auth/role/get", "RoleList": "auth/role/list",
        "RoleDelete": "auth/role/delete", "RoleGrantPermission": "auth/role/grant",
        "RoleRevokePermission": "auth/role/revoke",
    },
    "v3lockpb.Lock": {"Lock": "lock/lock", "Unlock": "lock/unlock"},
    "v3electionpb.Election": {
        "Campaign": "election/campaign", "Proclaim": "election/proclaim",
        "Leader": "election/leader", "Observe": "election/observe", "Resign": "election/resign",
    },
}  # fmt: skip

_OLDER = {f"kv/lease/{name}": f"lease/{name}" for name in ("revoke", "timetolive", "leases")}
_PREFIXES = ("/v3/", "/v3beta/")


def paths(calls: Mapping[str, Mapping[str, Call]]) -> dict[str, Call]:
    """Return the calls by path."""
    by_leaf = {
        leaf: calls[service][name]
        for service, leaves in PATHS.items()
        for name, leaf in leaves.items()
        if service in calls
    }
    by_leaf |= {older: by_leaf[leaf] for older, leaf in _OLDER.items()}
    return {prefix + leaf: call for prefix in _PREFIXES for leaf, call in by_leaf.items()}
