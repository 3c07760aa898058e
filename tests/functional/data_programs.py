"""Use a bucket with pandas, s3fs, PyArrow and DuckDB. :mod:`tests.functional.test_programs` runs
this in an environment that has them.

    python data_programs.py BUCKET
"""

from __future__ import annotations

import os
import sys

import duckdb
import pandas
import pyarrow.dataset
import pyarrow.fs
import s3fs

PART_BYTES = 5 * 1024 * 1024


def main(bucket: str) -> None:
    table = pandas.DataFrame({"year": [2025, 2025, 2026], "name": ["ä", "b", "c"]})
    with_pandas(bucket, table)
    with_s3fs(bucket)
    with_pyarrow(bucket, table)
    with_duckdb(bucket)


def with_pandas(bucket: str, table: pandas.DataFrame) -> None:
    table.to_csv(f"s3://{bucket}/t.csv", index=False)
    assert pandas.read_csv(f"s3://{bucket}/t.csv").equals(table)
    for name in ("a b", "c+d"):
        path = f"s3://{bucket}/tables/{name}.parquet"
        table.to_parquet(path, storage_options={"anon": False})
        assert pandas.read_parquet(path, storage_options={"anon": False}).equals(table)


def with_s3fs(bucket: str) -> None:
    files = s3fs.S3FileSystem()
    assert files.ls(bucket) == [f"{bucket}/t.csv", f"{bucket}/tables"]
    data = os.urandom(2 * PART_BYTES + 4321)
    with files.open(f"{bucket}/parts", "wb", block_size=PART_BYTES) as file:
        for start in range(0, len(data), 1_000_000):  # so that the parts differ in length
            file.write(data[start : start + 1_000_000])
    with files.open(f"{bucket}/parts", "rb") as file:
        file.seek(PART_BYTES - 7)
        assert file.read(100) == data[PART_BYTES - 7 :][:100]
    assert files.cat(f"{bucket}/parts") == data
    files.mv(f"{bucket}/parts", f"{bucket}/moved/parts")
    assert files.find(f"{bucket}/moved") == [f"{bucket}/moved/parts"]
    files.rm(f"{bucket}/moved", recursive=True)
    assert not files.exists(f"{bucket}/moved")


def with_pyarrow(bucket: str, table: pandas.DataFrame) -> None:
    files = pyarrow.fs.S3FileSystem(
        endpoint_override=os.environ["AWS_ENDPOINT_URL"],
        tls_ca_file_path=os.environ["AWS_CA_BUNDLE"],
    )
    pyarrow.dataset.write_dataset(
        pyarrow.Table.from_pandas(table),
        f"{bucket}/years",
        format="parquet",
        partitioning=["year"],
        partitioning_flavor="hive",
        filesystem=files,
    )
    years = pyarrow.dataset.dataset(f"{bucket}/years", filesystem=files, partitioning="hive")
    assert years.to_table(filter=pyarrow.dataset.field("year") == 2026)["name"].to_pylist() == ["c"]
    found = files.get_file_info(pyarrow.fs.FileSelector(bucket))
    assert {one.base_name for one in found} == {"t.csv", "tables", "years"}, found
    files.create_dir(f"{bucket}/empty")
    assert files.get_file_info(f"{bucket}/empty").type == pyarrow.fs.FileType.Directory
    files.delete_dir(f"{bucket}/empty")
    assert files.get_file_info(f"{bucket}/empty").type == pyarrow.fs.FileType.NotFound


def with_duckdb(bucket: str) -> None:
    database = duckdb.connect()
    database.register_filesystem(s3fs.S3FileSystem())
    found = database.sql(
        f"SELECT year, count(*) FROM 's3://{bucket}/tables/*.parquet' GROUP BY year ORDER BY year"
    ).fetchall()
    assert found == [(2025, 4), (2026, 2)], found
    database.sql(f"COPY (SELECT 42 AS answer) TO 's3://{bucket}/answer.parquet'")
    assert database.sql(f"SELECT answer FROM 's3://{bucket}/answer.parquet'").fetchall() == [(42,)]


if __name__ == "__main__":
    main(sys.argv[1])
