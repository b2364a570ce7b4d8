"""The commands that run and inspect members and gateways.

serve, node_options, member_access  `coord serve`, and the options that `up` passes on
up, processes, ready_file           `coord up`, its nodes, and its ready file
gateway, gateway_address            `coord gateway`
proxy                               `coord proxy`
gateway_process, console_process    a gateway or a console as a child process
status, health, transfer_leader     the commands of these names
"""
