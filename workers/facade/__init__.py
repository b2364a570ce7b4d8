"""`App`: one object in front of jobs, durable functions, schedules, pipelines, gates and limits.

    app           the class, made of the next six
    base          settings, hooks, opening and closing
    producer      enqueuing, handles and results
    registry      `@app.job` and `@app.batch`
    stores        `app.jobs`, `app.flows` and the other blocking stores
    schedules     `app.schedule`, which stores one at once
    declarations  `@app.periodic`, and the gates and limits that workers store
    builds        `@app.build`
    limit_names   finds misspelt names of limits
    project       warns projects that share the embedded store
    connections   one client for each event loop
    load          imports an application by name, with `django_setup`; `empty` is the default

What job functions themselves use is in `coord.workers.app`, a layer below durable functions.
"""
