import org.apache.spark.sql.SparkSession;
import org.apache.spark.sql.streaming.Trigger;

/** {@code Copy BOOTSTRAP TARGET}: a streaming query that copies the records after its checkpoint, and ends. The test inserts
 * the output of {@code daybook table describe --spark} before it compiles this file. */
public class Copy {
    public static void main(String[] args) throws Exception {
        var spark = SparkSession.builder().master("local[2]").config("spark.ui.enabled", false)
                .config("spark.driver.host", "127.0.0.1").config("spark.local.dir", "scratch").getOrCreate();
        DESCRIBED_TABLE
                .where("price = 1.25 AND sold = TIMESTAMP '2027-01-01 10:00:00Z'").selectExpr("CAST(n AS STRING) AS value")
                .writeStream().format("kafka").option("kafka.bootstrap.servers", args[0]).option("topic", args[1])
                .option("checkpointLocation", "checkpoint").trigger(Trigger.AvailableNow()).start().awaitTermination();
        spark.stop();
    }
}
