"""All that a client gets for a statement, without the values that differ between any two servers."""

import re
from dataclasses import dataclass, field

import psycopg

# Positions in the log, clocks and random ids. docs/guides/row-security.md says that LSNs show the activity of other users.
VARYING_COLUMNS = re.compile(r"(.*_)?lsn|.*_(at|start)|state_change|pid|client_port|cpu_(seconds|share)|.*_(exec|cpu|wait)_time|stats_since")
VARYING_TEXT = re.compile(r"LSN \d+|\.[0-9a-f]{12}\b|\d+-[0-9a-f]{16}\b")
# The input of each COPY FROM STDIN.
COPIED_ROW = "50\teve\t1\t50\t\\N\n"


@dataclass
class Answer:
    tag: str | None = None
    columns: list = field(default_factory=list)
    rows: list = field(default_factory=list)
    notices: list = field(default_factory=list)
    error: list | None = None


def ask(connection, statement):
    answer = Answer()

    def add_notice(notice):
        answer.notices.append(fields_of(notice))

    connection.add_notice_handler(add_notice)
    try:
        run(connection.cursor(), statement, answer)
    except psycopg.Error as error:
        if not error.sqlstate or connection.closed:
            raise
        answer.error = fields_of(error.diag)
    connection.remove_notice_handler(add_notice)

    answer.rows.sort(key=str)
    return answer


def run(cursor, statement, answer):
    if "FROM STDIN" in statement:
        with cursor.copy(statement) as copy:
            copy.write(COPIED_ROW)
    elif "TO STDOUT" in statement:
        with cursor.copy(statement) as copy:
            answer.rows += map(bytes, copy)
    elif cursor.execute(statement).description:
        answer.columns = [(column.name, column.type_code) for column in cursor.description]
        for row in cursor:
            answer.rows.append([stable(value) for (name, _), value in zip(answer.columns, row) if not VARYING_COLUMNS.fullmatch(name)])
    answer.tag = cursor.statusmessage


def fields_of(message):
    texts = [message.message_primary, message.message_detail, message.message_hint, message.context, message.statement_position]
    return [message.sqlstate, *map(stable, texts)]


def stable(value):
    return VARYING_TEXT.sub("…", value) if isinstance(value, str) else value
