"""No command shows the private attributes of an object that a schedule or a pipeline stores."""

from coord.workers import App, Kit
from tests.workers.values.private_attributes import PASSWORD, has_password, schedule_logins


def test_commands_show_no_computed_attribute(coord_command):
    app = App()
    with Kit(app, check_failures=False) as kit:
        coord_command.cluster = kit._world.cluster
        seen = schedule_logins(app)
        kit.advance(hours=1)
        assert seen == [PASSWORD] * 2
        assert has_password(str(kit.client.get("coord/", prefix=True).kvs))
        commands = ["export", "schedule export", "schedule list -w json", "job list -w json"]
        subjects = [f"job show {status.id}" for status in kit.jobs()] + [
            f"schedule {verb} {name}" for verb in ("show", "history") for name in ("job", "line")
        ]
        commands += [subject + form for subject in subjects for form in ("", " -w json")]
        for command in commands:
            result = coord_command(*command.split())
            assert result.exit_code == 0, result.output
            assert not has_password(result.output), command
