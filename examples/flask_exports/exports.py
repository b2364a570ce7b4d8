"""A Flask application that exports a file in the background, with a progress bar.

Run this in this folder, and `coord dev -A wsgi` in a second terminal:

export FLASK_SECRET_KEY=only-for-development
flask create-tables
flask run
"""

import time
import uuid

from flask import Blueprint, Flask, abort, current_app, redirect, render_template, request, session
from flask.typing import ResponseReturnValue
from flask_sqlalchemy import SQLAlchemy
from sqlalchemy import select
from sqlalchemy.exc import NoResultFound
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

from coord import CoordError
from coord.integrations.flask import init_app
from coord.workers import App, Context, Outbox, UnknownJob

PAGES_MAX = 1000


class Base(DeclarativeBase):
    """The base of all tables."""


db = SQLAlchemy(model_class=Base)
jobs = App()
outbox = Outbox(jobs)
outbox.define_table(db.metadata)
views = Blueprint("exports", __name__, cli_group=None)


def create_app(**config: object) -> Flask:
    web = Flask(__name__)
    web.config["SQLALCHEMY_DATABASE_URI"] = "sqlite:///exports.db"
    web.config["SESSION_COOKIE_SAMESITE"] = "Lax"
    web.config.from_prefixed_env()
    web.config.update(config)
    web.register_blueprint(views)
    db.init_app(web)
    init_app(jobs, web)  # each job runs in an application context
    with web.app_context():
        outbox.configure(database=db.engine)  # each worker runs a relay for it
    return web


class Export(Base):
    """A file that a user has requested."""

    __tablename__ = "export"
    id: Mapped[int] = mapped_column(primary_key=True)
    owner: Mapped[str]
    job_id: Mapped[str] = mapped_column(default="")
    content: Mapped[str | None]


@jobs.job(no_retry_for=[NoResultFound])  # the export may have been deleted
def write_export(ctx: Context, export_id: int, pages: int) -> None:
    lines = []
    for page in range(1, pages + 1):
        lines.append(render_page(page))
        ctx.progress(page, pages)
    db.session.get_one(Export, export_id).content = "\n".join(lines)
    db.session.commit()


def render_page(page: int) -> str:
    time.sleep(0.2)  # stands for slow work
    return f"page {page}"


def current_user() -> str:
    """Give each browser an anonymous user. Replace this with your application's login."""
    return str(session.setdefault("user", uuid.uuid4().hex))


def own_export(export_id: int) -> Export:
    query = select(Export).filter_by(id=export_id, owner=current_user())
    return db.session.scalar(query) or abort(404)


@views.get("/")
def index() -> str:
    export_ids = db.session.scalars(db.select(Export.id).filter_by(owner=current_user()))
    return render_template("index.html", export_ids=export_ids, pages_max=PAGES_MAX)


@views.post("/exports")
def start_export() -> ResponseReturnValue:
    pages = request.form.get("pages", 0, type=int)
    if not 1 <= pages <= PAGES_MAX:
        abort(400, f"pages must be a number from 1 to {PAGES_MAX}")
    export = Export(owner=current_user())
    db.session.add(export)
    db.session.flush()  # assigns export.id
    export.job_id = outbox.add(db.session, write_export.call(export.id, pages)).id
    db.session.commit()  # stores both the export and its job, or neither
    return redirect("/", 303)


@views.get("/exports/<int:export_id>/status")
def status(export_id: int) -> ResponseReturnValue:
    export = own_export(export_id)  # 404 for another user's export
    if export.content is not None:
        return {"state": "done", "done": 0, "total": 0}
    db.session.close()  # frees its connection, because coord may need one to read the outbox
    try:
        return jobs.progress(export.job_id, timeout="1s")
    except UnknownJob:  # it ended without a file, and coord no longer keeps it
        return {"state": "expired", "done": 0, "total": 0}
    except CoordError as error:  # coord is down, or its address is missing
        current_app.logger.warning("cannot read the progress: %s", error)
        return {"state": "reconnecting", "done": 0, "total": 0}, 503


@views.get("/exports/<int:export_id>/file")
def download(export_id: int) -> ResponseReturnValue:
    return own_export(export_id).content or abort(404), {"Content-Type": "text/plain"}


@views.cli.command("create-tables")
def create_tables() -> None:
    """Create the application's tables and the outbox."""
    db.create_all()
