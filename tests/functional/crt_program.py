"""Upload and download with boto3's CRT transfer client. Arguments: SOURCE BUCKET TARGET."""

from __future__ import annotations

import sys
import time

import boto3
from boto3 import crt
from boto3.s3.transfer import TransferConfig

source, bucket, target = sys.argv[1:]
# Only one process per machine can hold the lock; without it, boto3 silently uses another client.
while crt.acquire_crt_s3_process_lock(crt.PROCESS_LOCK_NAME) is None:
    time.sleep(0.1)
client = boto3.client("s3")
config = TransferConfig(preferred_transfer_client="crt")
client.upload_file(source, bucket, "crt/a b+ä", Config=config)
client.download_file(bucket, "crt/a b+ä", target, Config=config)
assert crt.CRT_S3_CLIENT is not None
