import com.zaxxer.hikari.HikariDataSource;
import java.io.StringWriter;
import java.math.BigDecimal;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.Date;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.sql.Timestamp;
import java.sql.Types;
import java.time.LocalDate;
import java.time.LocalDateTime;
import java.time.OffsetDateTime;
import java.time.ZoneOffset;
import java.util.ArrayList;
import java.util.Base64;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Properties;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.postgresql.PGConnection;
import org.postgresql.copy.CopyManager;
import org.postgresql.core.BaseConnection;
import org.postgresql.util.PSQLException;

/** PostgreSQL's JDBC driver against the SQL listener. Arguments and report are those of ../java's Main; the address is HTTP,SQL. */
public final class Jdbc {
    interface Scenario {
        void run(Jdbc store) throws Exception;
    }

    private static final Map<String, Scenario> SCENARIOS = new LinkedHashMap<>();

    static {
        SCENARIOS.put("connect", Jdbc::connects);
        SCENARIOS.put("types", Jdbc::types);
        SCENARIOS.put("parameters", Jdbc::parameters);
        SCENARIOS.put("prepared", Jdbc::prepared);
        SCENARIOS.put("fetch_size", Jdbc::fetchSize);
        SCENARIOS.put("metadata", Jdbc::metadata);
        SCENARIOS.put("copy", Jdbc::copy);
        SCENARIOS.put("batches", Jdbc::batches);
        SCENARIOS.put("refusals", Jdbc::refusals);
        SCENARIOS.put("views", Jdbc::views);
        SCENARIOS.put("subscribe", Jdbc::subscribe);
        SCENARIOS.put("cancel", Jdbc::cancel);
        SCENARIOS.put("pool", Jdbc::pool);
        if (Boolean.getBoolean("daybook.tls")) {
            SCENARIOS.clear();
            SCENARIOS.put("sign_in", Jdbc::signIn);
            SCENARIOS.put("privileges", Jdbc::privileges);
        }
    }

    /** Scenarios that do not work yet, with the reason. */
    private static final Map<String, String> LACKS = Map.of();

    private final String http;
    private final String sql;
    private final String name;

    private Jdbc(String address, String scenario) {
        http = address.split(",")[0];
        sql = address.split(",")[1];
        name = "jdbc" + scenario.replace("_", "") + Long.toString(System.nanoTime(), 36);
    }

    private Connection open(String... settings) throws SQLException {
        Properties properties = new Properties();
        properties.setProperty("user", "ann");
        for (int at = 0; at < settings.length; at += 2) {
            properties.setProperty(settings[at], settings[at + 1]);
        }
        return DriverManager.getConnection("jdbc:postgresql://" + sql + "/daybook", properties);
    }

    /** Orders with these numbers, as events; the connection reads what it wrote. */
    private void write(Connection db, int first, int last) throws Exception {
        StringBuilder events = new StringBuilder("[");
        for (int id = first; id <= last; id++) {
            String customer = List.of("ann", "bob", "çelik").get(id % 3);
            events.append(id == first ? "" : ",").append("{\"type\":\"placed\",\"data\":{\"id\":" + id + ",\"customer\":\"" + customer
                    + "\",\"amount\":\"" + id + ".50\",\"paid\":" + (id % 2 == 0) + "}}");
        }
        HttpRequest request = HttpRequest.newBuilder(URI.create("http://" + http + "/streams/" + name + "-1"))
                .header("content-type", "application/json").POST(HttpRequest.BodyPublishers.ofString(events.append("]").toString())).build();
        String answer = HttpClient.newHttpClient().send(request, HttpResponse.BodyHandlers.ofString()).body();
        String token = answer.replaceAll("(?s).*\"daybook-token\":\\s*\"([^\"]*)\".*", "$1");
        run(db, "SET daybook.token = '" + token + "'");
    }

    private void create(Connection db, int orders) throws Exception {
        write(db, 1, orders);
        run(db, "CREATE TABLE " + name + " (id BIGINT, customer TEXT, amount DECIMAL(18,2), paid BOOLEAN, at TIMESTAMPTZ FROM TIMESTAMP)"
                + " FROM TOPIC " + name + " FORMAT JSON ENVELOPE NONE");
    }

    private static void run(Connection db, String text) throws SQLException {
        try (Statement statement = db.createStatement()) {
            statement.execute(text);
        }
    }

    private static Object one(Connection db, String text) throws SQLException {
        try (Statement statement = db.createStatement(); ResultSet rows = statement.executeQuery(text)) {
            that(rows.next(), "a row of " + text);
            return rows.getObject(1);
        }
    }

    private void connects() throws Exception {
        try (Connection db = open("ApplicationName", "me", "options", "-c TimeZone=Europe/Berlin")) {
            that(db.isValid(5), "it is valid");
            that(db.getMetaData().getDatabaseMajorVersion() >= 16, "version " + db.getMetaData().getDatabaseProductVersion());
            equal("me", one(db, "SHOW application_name"), "application_name");
            equal("daybook", db.getCatalog(), "catalog");
            equal("public", db.getSchema(), "schema");
        }
    }

    private void pool() throws Exception {
        try (HikariDataSource pool = new HikariDataSource()) {
            pool.setJdbcUrl("jdbc:postgresql://" + sql + "/daybook?user=ann");
            pool.setMaximumPoolSize(1);
            try (Connection db = pool.getConnection()) {
                run(db, "CREATE TABLE " + name + " (id int PRIMARY KEY)");
                db.setAutoCommit(false);
                db.setTransactionIsolation(Connection.TRANSACTION_REPEATABLE_READ);
                run(db, "INSERT INTO " + name + " VALUES (1)");
            }
            try (Connection db = pool.getConnection()) {
                equal(0L, one(db, "SELECT count(*) FROM " + name), "the pool has rolled back");
                Object pid = one(db, "SELECT pg_backend_pid()");
                try (Connection other = open()) {
                    run(other, "SELECT pg_terminate_backend(" + pid + ")");
                }
                String state = sqlState(() -> one(db, "SELECT pg_sleep(30)"));
                that(List.of("57P01", "08006").contains(state), "the end of the session: " + state);
            }
            try (Connection db = pool.getConnection()) {
                equal(1, one(db, "SELECT 1"), "a new connection");
            }
        }
    }

    private void types() throws Exception {
        OffsetDateTime moment = OffsetDateTime.of(2024, 2, 29, 10, 0, 0, 500_000_000, ZoneOffset.UTC);
        for (String transfer : List.of("false", "true")) {
            // With a threshold of -1 the driver prepares at once and wants binary where it can.
            try (Connection db = open("binaryTransfer", transfer, "prepareThreshold", transfer.equals("true") ? "-1" : "0");
                    PreparedStatement query = db.prepareStatement("SELECT true, 7::smallint, 8::int, 9::bigint, 1.5::real, 0.1::float8, "
                            + "12.30::numeric(10,2), 'ü', '2024-02-29'::date, '2024-02-29 12:00:00.5'::timestamp, '2024-02-29 12:00:00.5+02'::timestamptz, "
                            + "'123e4567-e89b-12d3-a456-426614174000'::uuid, ARRAY[1,2]::bigint[], '\\x00ff'::bytea, '{\"a\": 1}'::jsonb, NULL::text");
                    ResultSet row = query.executeQuery()) {
                that(row.next(), "a row");
                List<Object> expected = List.of(true, 7, 8, 9L, 1.5f, 0.1, new BigDecimal("12.30"), "ü", Date.valueOf("2024-02-29"),
                        Timestamp.valueOf("2024-02-29 12:00:00.5"));
                for (int at = 0; at < expected.size(); at++) {
                    equal(expected.get(at), row.getObject(at + 1), "column " + (at + 1) + ", binary " + transfer);
                }
                equal(LocalDate.of(2024, 2, 29), row.getObject(9, LocalDate.class), "a local date");
                equal(LocalDateTime.of(2024, 2, 29, 12, 0, 0, 500_000_000), row.getObject(10, LocalDateTime.class), "a local time");
                that(moment.isEqual(row.getObject(11, OffsetDateTime.class)), "a moment");
                equal(UUID.fromString("123e4567-e89b-12d3-a456-426614174000"), row.getObject(12), "a uuid");
                equal(List.of(1L, 2L), List.of((Long[]) row.getArray(13).getArray()), "an array");
                equal(2, row.getBytes(14).length, "bytes");
                equal("{\"a\": 1}", row.getString(15), "json");
                that(row.getString(16) == null && row.wasNull(), "NULL");
                equal(Types.NUMERIC, row.getMetaData().getColumnType(7), "type of a column");
                equal(2, row.getMetaData().getScale(7), "scale of a column");
            }
        }
    }

    private void parameters() throws Exception {
        try (Connection db = open("prepareThreshold", "1")) {
            create(db, 1000);
            for (int round = 0; round < 3; round++) {
                String text = "SELECT count(*) FROM " + name + " WHERE id > ? AND customer = ? AND amount < ? AND paid = ? AND at < ?";
                try (PreparedStatement query = db.prepareStatement(text)) {
                    query.setLong(1, 10);
                    query.setString(2, "bob");
                    query.setBigDecimal(3, new BigDecimal("100.505"));
                    query.setBoolean(4, true);
                    query.setObject(5, OffsetDateTime.now(ZoneOffset.UTC).plusDays(1));
                    ResultSet row = query.executeQuery();
                    that(row.next(), "a row");
                    equal(15L, row.getLong(1), "rows that fit, round " + round);
                }
                try (PreparedStatement query = db.prepareStatement("SELECT count(*) FROM " + name + " WHERE id = ANY(?)")) {
                    query.setArray(1, db.createArrayOf("bigint", new Long[] {1L, 5L, 5000L}));
                    ResultSet row = query.executeQuery();
                    that(row.next(), "a row");
                    equal(2L, row.getLong(1), "an array, round " + round);
                }
            }
            try (PreparedStatement query = db.prepareStatement("SELECT ?::uuid, ?::int, ?::date, ?::bytea")) {
                query.setObject(1, UUID.fromString("123e4567-e89b-12d3-a456-426614174000"));
                query.setNull(2, Types.INTEGER);
                query.setObject(3, LocalDate.of(2024, 2, 29));
                query.setBytes(4, new byte[] {0, -1});
                ResultSet row = query.executeQuery();
                that(row.next(), "a row");
                equal("123e4567-e89b-12d3-a456-426614174000", row.getString(1), "a uuid");
                equal(null, row.getObject(2), "NULL");
                equal("2024-02-29", row.getString(3), "a date");
                equal(-1, (int) row.getBytes(4)[1], "bytes");
            }
        }
    }

    private void prepared() throws Exception {
        try (Connection db = open()) {
            create(db, 100);
            try (PreparedStatement query = db.prepareStatement("SELECT customer, amount FROM " + name + " WHERE id = ?")) {
                equal(Types.VARCHAR, query.getMetaData().getColumnType(1), "a column before it is executed");
                equal(Types.BIGINT, query.getParameterMetaData().getParameterType(1), "a parameter");
                // After the fifth execution, the driver prepares the statement on the server and requests binary
                // results.
                for (int id = 1; id <= 12; id++) {
                    query.setLong(1, id);
                    try (ResultSet row = query.executeQuery()) {
                        that(row.next(), "order " + id);
                        equal(new BigDecimal(id + ".50"), row.getBigDecimal(2), "order " + id);
                        that(!row.next(), "one row");
                    }
                }
            }
        }
    }

    private void fetchSize() throws Exception {
        try (Connection db = open()) {
            create(db, 1000);
            db.setAutoCommit(false);
            try (Statement statement = db.createStatement()) {
                statement.setFetchSize(64);
                long expected = 1;
                try (ResultSet rows = statement.executeQuery("SELECT id FROM " + name + " ORDER BY id")) {
                    while (rows.next()) {
                        equal(expected++, rows.getLong(1), "id");
                    }
                }
                equal(1001L, expected, "rows");
            }
            db.commit();
        }
    }

    private void metadata() throws Exception {
        try (Connection db = open()) {
            create(db, 10);
            run(db, "CREATE VIEW paid_" + name + " AS SELECT id FROM " + name + " WHERE paid");
            run(db, "CREATE MATERIALIZED VIEW spend_" + name + " AS SELECT customer, sum(amount) AS total FROM " + name + " GROUP BY customer");
            var metadata = db.getMetaData();
            that(strings(metadata.getSchemas(), 1).contains("public"), "schemas");
            equal(List.of("daybook"), strings(metadata.getCatalogs(), 1), "catalogs");
            equal(List.of(name), strings(metadata.getTables(null, "public", "%" + name, new String[] {"TABLE"}), 3), "tables");
            equal(List.of("paid_" + name), strings(metadata.getTables(null, null, "%" + name, new String[] {"VIEW"}), 3), "views");
            equal(List.of("spend_" + name), strings(metadata.getTables(null, null, "%" + name, new String[] {"MATERIALIZED VIEW"}), 3), "materialized views");
            equal(List.of("id", "customer", "amount", "paid", "at"), strings(metadata.getColumns(null, "public", name, "%"), 4), "columns");
            equal(List.of("int8", "text", "numeric", "bool", "timestamptz"), strings(metadata.getColumns(null, null, name, null), 6), "types");
            equal(List.of("18"), strings(metadata.getColumns(null, null, name, "amount"), 7), "precision");
            equal(List.of(), strings(metadata.getPrimaryKeys(null, null, name), 4), "keys");
            equal(List.of("customer"), strings(metadata.getPrimaryKeys(null, "public", "spend_" + name), 4), "a view's key");
            equal(List.of(), strings(metadata.getIndexInfo(null, null, name, false, false), 6), "indexes");
            that(strings(metadata.getTypeInfo(), 1).contains("int8"), "types there are");
            strings(metadata.getTables(null, null, "%", null), 3);
            strings(metadata.getFunctions(null, null, "lower"), 3);
        }
    }

    private static List<String> strings(ResultSet rows, int column) throws SQLException {
        List<String> all = new ArrayList<>();
        try (rows) {
            while (rows.next()) {
                all.add(rows.getString(column));
            }
        }
        return all;
    }

    private void batches() throws Exception {
        for (String rewrites : List.of("false", "true")) {
            try (Connection db = open("reWriteBatchedInserts", rewrites)) {
                run(db, "CREATE TABLE " + name + " (id BIGINT PRIMARY KEY, note TEXT, amount DECIMAL(18,2), at TIMESTAMP)");
                PreparedStatement insert = db.prepareStatement("INSERT INTO " + name + " VALUES (?, ?, ?, ?)");
                for (int id = 0; id < 500; id++) {
                    insert.setInt(1, id);
                    insert.setString(2, id % 2 == 0 ? null : "odd");
                    insert.setBigDecimal(3, new BigDecimal("1.005"));
                    insert.setTimestamp(4, Timestamp.valueOf("2024-02-29 12:00:00.5"));
                    insert.addBatch();
                }
                equal(500, insert.executeBatch().length, "the results of the batch");

                db.setAutoCommit(false);
                PreparedStatement update = db.prepareStatement("UPDATE " + name + " SET amount = amount + ? WHERE id = ?");
                for (long id : new long[] {1, 1, 500}) {
                    update.setBigDecimal(1, new BigDecimal("0.25"));
                    update.setLong(2, id);
                    update.addBatch();
                }
                equal("[1, 1, 0]", java.util.Arrays.toString(update.executeBatch()), "the updated rows");
                db.setAutoCommit(true);

                equal("505.50 250 2024-02-29 12:00:00.5", one(db, "SELECT concat_ws(' ', sum(amount), count(note), max(at)) FROM " + name), "the rows");
                run(db, "DROP TABLE " + name);
            }
        }
    }

    private void copy() throws Exception {
        try (Connection db = open()) {
            create(db, 2);
            StringWriter lines = new StringWriter();
            long count = new CopyManager((BaseConnection) db).copyOut("COPY (SELECT id, customer FROM " + name + " ORDER BY id) TO STDOUT WITH (FORMAT csv)", lines);
            equal("1,bob\n2,çelik\n", lines.toString(), "lines");
            equal(2L, count, "rows");
        }
    }

    private void refusals() throws Exception {
        try (Connection db = open()) {
            for (var each : Map.of("SELECT * FROM nowhere_at_all", "42P01", "SELEC 1", "42601", "SELECT 1/0", "22012").entrySet()) {
                try {
                    one(db, each.getKey());
                } catch (PSQLException error) {
                    equal(each.getValue(), error.getSQLState(), each.getKey());
                    that(error.getServerErrorMessage().getMessage() != null, "a message");
                    continue;
                }
                throw new AssertionError(each.getKey() + " succeeded");
            }
            equal(1, one(db, "SELECT 1"), "the connection goes on");
        }
    }

    private void views() throws Exception {
        try (Connection db = open()) {
            create(db, 10);
            String view = "spend_" + name;
            run(db, "CREATE MATERIALIZED VIEW " + view + " AS SELECT customer, count(*) AS n FROM " + name + " GROUP BY customer");
            equal(4L, one(db, "SELECT n FROM " + view + " WHERE customer = 'bob'"), "from the history");
            String lsn = String.valueOf(one(db, "SHOW daybook.lsn"));
            write(db, 13, 13);
            equal(5L, one(db, "SELECT n FROM " + view + " WHERE customer = 'bob'"), "its own write");
            equal(4L, one(db, "SELECT n FROM " + view + " AS OF LSN " + lsn + " WHERE customer = 'bob'"), "as it was");
        }
    }

    private void subscribe() throws Exception {
        try (Connection db = open(); Connection writer = open()) {
            create(db, 2);
            db.setAutoCommit(false);
            try (Statement statement = db.createStatement()) {
                statement.setFetchSize(1);
                ResultSet rows = statement.executeQuery("SUBSCRIBE (SELECT id FROM " + name + ")");
                List<Long> ids = new ArrayList<>();
                while (ids.size() < 3 && rows.next()) {
                    if (rows.getBoolean("daybook_progress")) {
                        continue;
                    }
                    equal(1L, rows.getLong("daybook_diff"), "difference");
                    ids.add(rows.getLong("id"));
                    if (ids.size() == 2) {
                        write(writer, 3, 3);
                    }
                }
                equal(List.of(1L, 2L, 3L), ids.stream().sorted().toList(), "changes");
            }
        }
    }

    private void cancel() throws Exception {
        try (Connection db = open(); Statement statement = db.createStatement()) {
            create(db, 1);
            // The driver waits for all rows, but the result never ends.
            var cancelled = CompletableFuture.runAsync(() -> {
                try {
                    statement.cancel();
                } catch (SQLException error) {
                    throw new IllegalStateException(error);
                }
            }, CompletableFuture.delayedExecutor(300, TimeUnit.MILLISECONDS));
            try {
                statement.executeQuery("SUBSCRIBE (SELECT id FROM " + name + ")");
                throw new AssertionError("a cancelled statement succeeded");
            } catch (PSQLException error) {
                equal("57014", error.getSQLState(), error.getMessage());
            }
            cancelled.get(30, TimeUnit.SECONDS);
            equal(1, one(db, "SELECT 1"), "the connection goes on");
            that(db.unwrap(PGConnection.class).getBackendPID() != 0, "a process id");
        }
    }

    private static void equal(Object want, Object got, String what) {
        if (!Objects.equals(want, got)) {
            throw new AssertionError(what + ": want " + want + ", got " + got);
        }
    }

    private static Path certificateFile(String name) {
        return Path.of(System.getenv("CLIENTS_CERTS"), name);
    }

    private Connection openWithPassword(String user, String password) throws SQLException {
        return open("user", user, "password", password, "channelBinding", "require",
                "sslmode", "verify-full", "sslrootcert", certificateFile("ca.pem").toString());
    }

    /** The driver reads a key in DER form. */
    private Connection openAsCarol() throws Exception {
        String pem = Files.readString(certificateFile("carol.key")).replaceAll("-----.*-----", "");
        Path key = Files.write(certificateFile("carol.pk8"), Base64.getMimeDecoder().decode(pem));
        return open("user", "carol", "sslcert", certificateFile("carol.pem").toString(), "sslkey", key.toString(),
                "sslmode", "verify-full", "sslrootcert", certificateFile("ca.pem").toString());
    }

    private static String sqlState(Callable<?> action) throws Exception {
        try {
            return "no error, but " + action.call();
        } catch (SQLException error) {
            return error.getSQLState();
        }
    }

    private void signIn() throws Exception {
        try (Connection admin = openWithPassword("admin", System.getenv("CLIENTS_PASSWORD")); Connection carol = openAsCarol()) {
            equal("admin", one(admin, "SELECT current_user"), "with a password");
            equal("carol", one(carol, "SELECT current_user"), "with a certificate");
        }
        equal("28P01", sqlState(() -> openWithPassword("admin", "wrong")), "a wrong password");
        equal("28P01", sqlState(() -> openWithPassword(name, "wrong")), "an unknown user");
    }

    private void privileges() throws Exception {
        try (Connection admin = openWithPassword("admin", System.getenv("CLIENTS_PASSWORD")); Connection carol = openAsCarol()) {
            run(admin, "CREATE VIEW " + name + " AS SELECT 'row' AS x");
            equal("42501", sqlState(() -> one(carol, "SELECT * FROM " + name)), "before GRANT");
            that(!carol.getMetaData().getTables(null, "public", name, null).next(), "the view is hidden");
            run(admin, "GRANT SELECT ON " + name + " TO carol");
            equal("row", one(carol, "SELECT * FROM " + name), "after GRANT");
            that(carol.getMetaData().getColumns(null, "public", name, "x").next(), "its column is listed");
        }
    }

    private static void that(boolean holds, String what) {
        if (!holds) {
            throw new AssertionError(what);
        }
    }

    public static void main(String[] args) {
        if (args[0].equals("--list")) {
            SCENARIOS.keySet().forEach(System.out::println);
            return;
        }
        List<String> asked = List.of(args).subList(1, args.length);
        boolean failed = false;
        for (var scenario : SCENARIOS.entrySet()) {
            if (!asked.isEmpty() && !asked.contains(scenario.getKey())) {
                continue;
            }
            if (LACKS.containsKey(scenario.getKey())) {
                System.out.printf("RESULT %s n/a 0.00 %s%n", scenario.getKey(), LACKS.get(scenario.getKey()));
                continue;
            }
            long start = System.nanoTime();
            String verdict = "pass";
            try {
                scenario.getValue().run(new Jdbc(args[0], scenario.getKey()));
            } catch (Throwable failure) {
                verdict = "fail";
                failed = true;
                for (Throwable cause = failure; cause != null; cause = cause.getCause()) {
                    System.out.println("| " + cause.toString().replace("\n", "\n| "));
                    for (StackTraceElement frame : cause.getStackTrace()) {
                        if (frame.getClassName().startsWith("Jdbc")) {
                            System.out.println("|     at " + frame);
                        }
                    }
                }
            }
            System.out.printf("RESULT %s %s %.2f%n", scenario.getKey(), verdict, (System.nanoTime() - start) / 1e9);
            System.out.flush();
        }
        System.exit(failed ? 1 : 0);
    }
}
