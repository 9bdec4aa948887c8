"""The servers of the model test, started with the old program, and what a takeover remembers between its steps."""

from differences import NEWER_SETTINGS
from harness import SeaweedFs
from harness.seaweedfs import ACCESS_KEY, SECRET_KEY
from node import SETTINGS
from world import World

BUCKET = "upgrade"


class TakeoverWorld(World):
    def __init__(self, directory, options, avoided_faults):
        self.is_before_upgrade = True
        # The folder that the old program has dumped and deployed.
        self.project = None
        # For each member that has got the new program, the length of its log at that time.
        self.old_log_bytes = {}
        # A function that returns the digest of each file in the old program's backup or bucket, and its result before the restore.
        self.old_copy = None

        settings = {key: value for key, value in SETTINGS.items() if key not in NEWER_SETTINGS}
        self.s3 = None
        if options.has_bucket:
            self.s3 = SeaweedFs(directory / "seaweedfs").start()
            self.s3.create_bucket(BUCKET)
            settings |= self.bucket_settings()
        super().__init__(directory, options, avoided_faults, options.old_program, settings)

    def bucket_settings(self):
        return {
            "tier.url": f"s3://{BUCKET}/data",
            "tier.endpoint": f"http://{self.s3.plain_address}",
            "tier.access_key_id": ACCESS_KEY,
            "tier.secret_access_key": SECRET_KEY,
            "tier.interval_ms": 200,
            # Retention and erasures wait for restore points.
            "tier.restore_point_interval_ms": 2000,
            "tier.restore_window_ms": 2000,
        }

    def close(self):
        super().close()
        if self.s3:
            self.s3.kill()
