"""The commands that control access.

auth, auth_set_up                 require login; create users from a folder of passwords
standard_users, alerts_role       the users and roles of every secure installation
user, new_password, named_tokens  users, their passwords, and tokens for programs
server_passwords                  writes a new password to the files of all prepared servers
password_conversion               gives generated passwords a cheaper hash, for faster logins
role, ready_made_roles            roles, and the built-in roles
near_names                        suggests names for a user or role that does not exist
cert, page_certificate            certificates, and the warning about a page's certificate
"""
