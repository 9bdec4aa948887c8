import org.apache.spark.sql.SparkSession;
import org.apache.spark.sql.streaming.Trigger;

/** {@code Copy BOOTSTRAP SOURCE TARGET}: a streaming query that copies the records after its checkpoint, and ends. */
public class Copy {
    public static void main(String[] args) throws Exception {
        var spark = SparkSession.builder().master("local[2]").config("spark.ui.enabled", false)
                .config("spark.driver.host", "127.0.0.1").config("spark.local.dir", "scratch").getOrCreate();
        spark.readStream().format("kafka").option("kafka.bootstrap.servers", args[0]).option("subscribe", args[1])
                .option("startingOffsets", "earliest").option("maxOffsetsPerTrigger", 60).load()
                .select("value")
                .writeStream().format("kafka").option("kafka.bootstrap.servers", args[0]).option("topic", args[2])
                .option("checkpointLocation", "checkpoint").trigger(Trigger.AvailableNow()).start().awaitTermination();
        spark.stop();
    }
}
