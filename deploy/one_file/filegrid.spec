"""The PyInstaller spec. It produces a folder, which build.py turns into a single file."""

from PyInstaller.utils.hooks import collect_data_files, collect_submodules

ROOT = f"{SPECPATH}/../.."  # noqa: F821  # PyInstaller injects these globals

analysis = Analysis(  # noqa: F821
    [f"{SPECPATH}/main.py"],  # noqa: F821
    pathex=[ROOT],
    # Commands and services are imported by name at run time.
    hiddenimports=collect_submodules("filegrid", filter=lambda name: "fsspec" not in name),
    datas=[
        *collect_data_files("filegrid"),
        # twistd discovers its plugins by scanning source files.
        *collect_data_files(
            "twisted", include_py_files=True, includes=["__init__.py", "plugins/__init__.py"]
        ),
        (f"{ROOT}/twisted/plugins/filegrid_plugins.py", "twisted/plugins"),
    ],
    # PyInstaller's hooks would import these at every start.
    excludes=["setuptools", "pkg_resources", "_distutils_hack"],
)
program = EXE(  # noqa: F821
    PYZ(analysis.pure),  # noqa: F821
    analysis.scripts,
    exclude_binaries=True,
    name="filegrid",
    strip=True,
)
COLLECT(program, analysis.binaries, analysis.datas, name="program", strip=True)  # noqa: F821
