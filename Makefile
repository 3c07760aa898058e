PYTHON ?= python3
VENV ?= .venv
BIN := $(VENV)/bin
# Twice as many as processors: some tests wait for real nodes most of the time.
JOBS ?= 4

.PHONY: demo test simulate check lint types protos reference docs dist wheelhouse clean

$(VENV)/.installed: pyproject.toml setup.py
	$(PYTHON) -m venv $(VENV) || { rm -rf $(VENV); $(PYTHON) -m pip install --user virtualenv && $(PYTHON) -m virtualenv $(VENV); }
	$(BIN)/python -m pip install --quiet --disable-pip-version-check --editable '.[dev]' --config-settings editable_mode=compat
	touch $@

demo: $(VENV)/.installed
	$(BIN)/filegrid demo

test: $(VENV)/.installed
	$(BIN)/trial --jobs $(JOBS) tests

SEEDS ?= 1-1000

simulate: $(VENV)/.installed
	$(BIN)/filegrid simulate --seeds $(SEEDS) --vary

check: lint types

lint: $(VENV)/.installed
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .

types: $(VENV)/.installed
	$(BIN)/mypy

protos: $(VENV)/.installed
	$(BIN)/python -m grpc_tools.protoc --proto_path=protos --python_out=. --mypy_out=. \
	  --plugin=protoc-gen-mypy=$(BIN)/protoc-gen-mypy protos/filegrid/protocol/wire/*.proto

reference: $(VENV)/.installed
	FILEGRID_WRITE_REFERENCE=1 $(BIN)/trial tests.cli.test_reference

docs: $(VENV)/.installed
	$(BIN)/python -m pip install --quiet --disable-pip-version-check --editable '.[docs]' --config-settings editable_mode=compat
	$(BIN)/mkdocs build --strict

dist: $(VENV)/.installed
	$(BIN)/python -m pip install --quiet --disable-pip-version-check 'pyinstaller>=6.10'
	$(BIN)/python deploy/one_file/build.py
	deploy/one_file/try.sh

wheelhouse: $(VENV)/.installed
	$(BIN)/python -m pip wheel --quiet --disable-pip-version-check --wheel-dir dist/wheelhouse '.[mount,fsspec]'

clean:
	rm -rf $(VENV) build dist site *.egg-info _trial_temp* .mypy_cache .ruff_cache .hypothesis
