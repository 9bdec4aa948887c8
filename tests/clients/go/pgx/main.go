// pgx with its defaults against the SQL listener. It prepares each statement, and sends and reads most values in binary.

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	. "daybook/clients/check"
)

type store struct {
	db   *pgxpool.Pool
	name string
}

var ctx = context.Background()

var scenarios = []Scenario[*store]{
	{Name: "types", Run: types},
	{Name: "batches_and_copy", Run: batchesAndCopy},
	{Name: "cursors", Run: cursors},
	{Name: "cancellation_and_errors", Run: cancellationAndErrors},
}

func main() {
	Main(os.Args[1:], scenarios, open)
}

// The address is HTTP,SQL.
func open(address, name string) *store {
	_, sql, _ := strings.Cut(address, ",")
	db := Must(pgxpool.New(ctx, fmt.Sprintf("postgresql://ann@%s/daybook", sql)))
	return &store{db: db, name: fmt.Sprintf("pgx_%s_%d", name, time.Now().UnixNano())}
}

func (s *store) Lacks(string) string { return "" }

func (s *store) Close() { s.db.Close() }

// named puts the name of the scenario's table in the place of each `@table`.
func (s *store) named(statement string) string {
	return strings.ReplaceAll(statement, "@table", s.name)
}

func codeOf(err error) string {
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok {
		return refusal.Code
	}
	return fmt.Sprint(err)
}

func returns[T any](s *store, kind string, value T) {
	Must(s.db.Exec(ctx, s.named(fmt.Sprintf("CREATE TABLE @table (one %s, many %[1]s[])", kind))))
	many := []*T{&value, nil}
	// The comment makes the driver prepare the statements again for each type.
	Must(s.db.Exec(ctx, s.named("INSERT INTO @table VALUES ($1, $2) -- "+kind), value, many))

	var one T
	var found []*T
	OK(s.db.QueryRow(ctx, s.named("SELECT * FROM @table WHERE one = $1 -- "+kind), value).Scan(&one, &found))
	Equal(value, one, kind)
	Equal(many, found, "an array of "+kind)
	Must(s.db.Exec(ctx, s.named("DROP TABLE @table")))
}

func types(s *store) {
	returns(s, "boolean", true)
	returns(s, "smallint", int16(-7))
	returns(s, "integer", int32(1<<31-1))
	returns(s, "bigint", int64(-1<<63))
	returns(s, "real", float32(0.5))
	returns(s, "double precision", 1e300)
	returns(s, "numeric", "12345678901234567890.123456789012")
	returns(s, "numeric(8, 2)", 1.25)
	returns(s, "text", "çelik")
	returns(s, "bytea", []byte{0, 255})
	returns(s, "uuid", uuid.New())
	returns(s, "jsonb", map[string]any{"a": []any{1.0}})
	returns(s, "date", time.Date(2027, 1, 9, 0, 0, 0, 0, time.UTC))
	returns(s, "timestamp", time.Date(2027, 1, 9, 1, 2, 3, 4000, time.UTC))
	returns(s, "timestamptz", time.UnixMicro(1_800_000_000_000_001))
	returns(s, "interval", 90*time.Minute)
}

func batchesAndCopy(s *store) {
	Must(s.db.Exec(ctx, s.named("CREATE TABLE @table (id int PRIMARY KEY, name text)")))
	insert := func(ids ...int) error {
		batch := &pgx.Batch{}
		for _, id := range ids {
			batch.Queue(s.named("INSERT INTO @table VALUES ($1, $2)"), id, "batch")
		}
		return s.db.SendBatch(ctx, batch).Close()
	}
	OK(insert(1, 2))
	Equal("23505", codeOf(insert(3, 1)), "a batch with a duplicate")

	rows := pgx.CopyFromRows([][]any{{3, nil}})
	Equal(int64(1), Must(s.db.CopyFrom(ctx, pgx.Identifier{s.name}, []string{"id", "name"}, rows)), "COPY FROM")

	connection := Must(s.db.Acquire(ctx))
	defer connection.Release()
	var output bytes.Buffer
	Must(connection.Conn().PgConn().CopyTo(ctx, &output, s.named("COPY (SELECT * FROM @table ORDER BY id) TO STDOUT")))
	Equal("1\tbatch\n2\tbatch\n3\t\\N\n", output.String(), "COPY TO")
}

func cursors(s *store) {
	OK(pgx.BeginFunc(ctx, s.db, func(transaction pgx.Tx) error {
		Must(transaction.Exec(ctx, "DECLARE numbers CURSOR FOR SELECT n FROM generate_series(1, $1) n", 3))
		for _, want := range [][]int{{1, 2}, {3}} {
			rows := Must(transaction.Query(ctx, "FETCH 2 FROM numbers"))
			Equal(want, Must(pgx.CollectRows(rows, pgx.RowTo[int])), "a part")
		}
		return nil
	}))
}

func cancellationAndErrors(s *store) {
	connection := Must(s.db.Acquire(ctx))
	defer connection.Release()
	sleep := s.named("SELECT pg_sleep(3600) AS @table")
	ended := make(chan error)
	go func() {
		_, err := connection.Exec(ctx, sleep)
		ended <- err
	}()

	Eventually("the sleep", func() bool {
		return Must(s.db.Exec(ctx, "SELECT 1 FROM pg_stat_activity WHERE state = 'active' AND query = $1", sleep)).RowsAffected() == 1
	})
	OK(connection.Conn().PgConn().CancelRequest(ctx))
	Equal("57014", codeOf(<-ended), "a cancelled statement")

	_, err := connection.Exec(ctx, "SELECT * FROM nowhere_at_all")
	Equal("42P01", codeOf(err), "a missing table")
	OK(connection.Ping(ctx))
}
