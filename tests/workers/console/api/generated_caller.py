"""Calls the API at URL with TOKEN through the generated package `shop_client`; prints the answers.

It runs in the environment of the generator.
"""

import importlib
import json
import pkgutil
import sys


def main(url: str, token: str) -> None:
    package = importlib.import_module("shop_client")
    models = importlib.import_module("shop_client.models")
    client = package.AuthenticatedClient(url, token, raise_on_unexpected_status=True)
    operations = {
        each.name.rpartition(".")[2]: importlib.import_module(each.name)
        for each in pkgutil.walk_packages(package.__path__, "shop_client.")
        if each.name.startswith("shop_client.api.") and not each.ispkg
    }

    def call(name, /, *path, **given):
        return operations[name].sync(*path, client=client, **given)

    total = {"args": {"cents": [1200, 3000]}}
    job = call("enqueue_job", body=models.NewJob.from_dict({"name": "total", **total}))
    failing = {"name": "fail"}
    call("get_job", call("enqueue_job", body=models.NewJob.from_dict(failing)).id, wait=50)
    settings = {"job": "total", "cron": "0 9 1 1 *", "paused": True, **total}
    new = models.NewSchedule.from_dict({"name": "generated", "settings": settings})
    call("create_schedule", body=new)
    day = call("list_due_times", day="2098-01-01", name="generated", totals=True)
    needs = call("show_overview").needs
    answers = {
        "operations": len(operations),
        "result": call("get_job", job.id, wait=50).result,
        "totals": day.totals.to_dict(),
        "offers": [offer.path for need in needs for offer in need.offers],
        "refusal": call("show_schedule", "none").code,
    }
    json.dump(answers, sys.stdout)


if __name__ == "__main__":
    main(*sys.argv[1:])
