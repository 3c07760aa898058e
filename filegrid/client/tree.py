"""Upload, download and copy folder trees, with many files in flight because most are small."""

from filegrid.client.copy_tree import copy_folder
from filegrid.client.sync.downloads import download_folder, download_into
from filegrid.client.sync.uploads import upload_folder, upload_into
from filegrid.client.transfer_report import TransferReport, Usage, usage

__all__ = [
    "TransferReport",
    "Usage",
    "copy_folder",
    "download_folder",
    "download_into",
    "upload_folder",
    "upload_into",
    "usage",
]
