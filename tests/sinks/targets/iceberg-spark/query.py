"""Runs each line of the input in Spark, and prints its rows as a line of JSON: query.py CATALOG_URL CLASS_PATH."""

import json
import sys

from pyspark.sql import SparkSession

spark = SparkSession.builder.master("local[1]").config(map={
    "spark.driver.host": "127.0.0.1",
    "spark.driver.extraClassPath": sys.argv[2],
    "spark.driver.extraJavaOptions": "-XX:TieredStopAtLevel=1",
    "spark.ui.enabled": False,
    "spark.sql.shuffle.partitions": 1,
    "spark.sql.extensions": "org.apache.iceberg.spark.extensions.IcebergSparkSessionExtensions",
    "spark.sql.catalog.lake": "org.apache.iceberg.spark.SparkCatalog",
    "spark.sql.catalog.lake.type": "rest",
    "spark.sql.catalog.lake.uri": sys.argv[1],
    "spark.sql.catalog.lake.cache-enabled": False,
}).getOrCreate()

for statement in sys.stdin:
    rows = [row.asDict() for row in spark.sql(statement).collect()]
    print(json.dumps(rows, default=lambda value: "\\x" + value.hex() if isinstance(value, bytes | bytearray) else str(value)), flush=True)
