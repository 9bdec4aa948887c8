import java.util.Map;
import java.util.Scanner;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.table.api.TableDescriptor;
import org.apache.flink.table.api.TableEnvironment;

/**
 * Runs one command for each line of standard input, and answers with one line.
 * "define SQL" creates a table, "run QUERY" discards the result, and "count QUERY" answers with the number of rows.
 */
public class FlinkSql {
    public static void main(String[] arguments) throws Exception {
        TableEnvironment tables = TableEnvironment.create(Configuration.fromMap(Map.of(
            "parallelism.default", "1",
            "state.backend.type", "rocksdb",
            "io.tmp.dirs", arguments[0],
            "rest.bind-address", "127.0.0.1",
            "jobmanager.bind-host", "127.0.0.1",
            "taskmanager.bind-host", "127.0.0.1",
            "pipeline.object-reuse", "true",
            "table.exec.mini-batch.enabled", "true",
            "table.exec.mini-batch.allow-latency", "2s",
            "table.exec.mini-batch.size", "50000")));

        for (Scanner input = new Scanner(System.in); input.hasNext();) {
            String command = input.next(), sql = input.nextLine();
            long rows = 0;
            switch (command) {
                case "define" -> tables.executeSql(sql);
                case "run" -> tables.sqlQuery(sql).executeInsert(TableDescriptor.forConnector("blackhole").build()).await();
                default -> {
                    try (var counts = tables.executeSql("SELECT count(*) FROM (" + sql + ")").collect()) {
                        while (counts.hasNext()) {
                            rows = counts.next().<Long>getFieldAs(0);
                        }
                    }
                }
            }
            System.out.println(rows);
        }
    }
}
