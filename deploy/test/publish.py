"""Rehearses the release workflow: it tags a throwaway clone, publishes to local registries, and installs the results.

Usage: publish.py build DIRECTORY
       lab.sh publish.py publish DIRECTORY

The first command builds the artifacts, which needs the network. The second publishes them in the lab, which has none.
Both must run as an ordinary user, as GitHub's jobs do.
"""

import contextlib
import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from actions import Run, StepFailed
from registries import LAB, NPM_HOST, NPM_TOKEN, Registries, issue_certificate

ROOT = Path(__file__).resolve().parents[2]
UPSTREAM, FORK = "pemba-authz/pemba", "Some-One/Pemba.Fork"
IMAGE = f"ghcr.io/{UPSTREAM}"
LICENSE, LICENSE_ID = "A dummy license for the rehearsal.", "Dummy-1.0"

# The releases, in the order of their publication. As text, v0.10.0 would sort before v0.9.0.
FIRST, NEWEST, CANDIDATE, BACKPORT = "v0.9.0", "v0.10.0", "v0.11.0-rc.1", "v0.9.1"

# Only NEWEST is installed. To save minutes, the other releases have this program instead of pemba, and no VS Code extension.
PLACEHOLDER = 'package main\n\nimport _ "golang.org/x/sys/cpu"\n\nfunc main() {}\n'


def sh(script, cwd=None, **env):
    """Runs a shell script, and returns its output."""
    result = subprocess.run(["bash", "-euo", "pipefail", "-c", script], cwd=cwd, env=os.environ | env, text=True, capture_output=True)
    assert result.returncode == 0, f"{script}\n{result.stdout}{result.stderr}"
    return result.stdout.strip()


def expect(got, want):
    assert got == want, f"got {got!r}, want {want!r}"


@contextlib.contextmanager
def failure(message):
    """Requires that a workflow step fails with this message."""
    try:
        yield
    except StepFailed as error:
        assert message in str(error), f"got {error}\nwant {message!r}"
    else:
        raise AssertionError(f"the workflow succeeded, want {message!r}")


def announce(text):
    print(f"-- {text}", flush=True)


def workflow_run(work, tag, repository=UPSTREAM):
    return Run(repository, tag, work / "artifacts" / repository / tag)


def install_command(prefix):
    """Returns a command of the section "Install a release", which moves to the install page with the first release."""
    pages = (ROOT / "docs/start/install.md").read_text() + (ROOT / "deploy/README.md").read_text()
    commands = re.search(r"(?s)\n#+ Install a release\n.*?```sh\n(.*?)```", pages)[1]
    return next(line for line in commands.splitlines() if line.startswith(prefix))


def make_clone(clone):
    """Commits the sources to a new repository, without a license."""
    shutil.copytree(ROOT, clone, symlinks=True)
    sh("""rm -f LICENSE deploy/spdx-license.txt
        git init -q -b main
        git config user.name test
        git config user.email test@example.com
        git config gc.auto 0
        git config maintenance.auto false
        git add -f .
        git commit -qm main""", clone)


def commit_file(clone, name, text):
    (clone / name).write_text(text)
    sh(f"git checkout -q main && git add {name} && git commit -qm {name}", clone)


def tag_release(clone, tag):
    """Prepares and tags a release as RELEASING.md describes, but with empty fixtures."""
    sh("git checkout -q --detach main", clone)
    if tag != NEWEST:
        sh("rm cmd/pemba/*.go", clone)
        (clone / "cmd/pemba/main.go").write_text(PLACEHOLDER)
        (clone / "sdk/vscode/pack.js").write_text("")
    fixtures = "test/compatibility/testdata/" + tag[1:].partition("-")[0]
    sh(f"""mkdir -p {fixtures} && touch {fixtures}/rehearsal
        go mod edit -require github.com/{UPSTREAM}/client@{tag}
        git add -A && git commit -qm 'prepare {tag}'
        make pin-modules && git commit -qm {tag}
        for prefix in tuple/ proto/ client/ ''; do git tag "$prefix"{tag}; done""", clone)


def build(work):
    os.environ["GIT_CONFIG_GLOBAL"] = os.devnull
    clone, host = work / "clone", "linux/" + sh("go env GOARCH")
    make_clone(clone)

    def reject(tag, message):
        sh(f"git tag {tag} main", clone)
        with failure(message):
            workflow_run(work, tag).build(clone, host)
        sh(f"git checkout -q main && git tag -d {tag}", clone)

    announce("the workflow rejects a tag without a license, or with an unusable version")
    reject(FIRST, "add a LICENSE file")
    commit_file(clone, "LICENSE", "\n")
    reject(FIRST, "add a LICENSE file")
    commit_file(clone, "LICENSE", LICENSE + "\n")
    reject(FIRST, "SPDX identifier")
    commit_file(clone, "deploy/spdx-license.txt", LICENSE_ID + "\n")
    for tag in ["v1.0", "v1.0.0-preview.1", "v1.0.0-rc.01", "v1.0.0+build"]:
        reject(tag, "use a tag such as")

    # BACKPORT covers the multi-platform image, because the placeholder is quick to cross-compile.
    for tag in [FIRST, CANDIDATE, BACKPORT, NEWEST]:
        announce(f"build {tag}")
        tag_release(clone, tag)
        workflow_run(work, tag).build(clone, "linux/amd64 linux/arm64" if tag == BACKPORT else host)
    install_go_modules(work, clone)
    announce(f"build {FIRST} in a fork")
    workflow_run(work, FIRST, FORK).build(clone, host)


def install_go_modules(work, clone):
    """Installs pemba and builds an application, with the modules that "make pin-modules" wrote last."""
    announce("go install and go get")
    application = work / "go"
    application.mkdir()
    shutil.copy(ROOT / "deploy/test/testdata/check.go", application)
    # A separate module cache keeps the rehearsal's versions out of the machine's cache, which serves as a proxy.
    sh(f"""export GOPROXY=file://{clone}/bin/proxy,file://$(go env GOMODCACHE)/cache/download,$(go env GOPROXY)
        export GOMODCACHE={work}/modules GOFLAGS="-modcacherw $(go env GOFLAGS)"
        export GOBIN=$PWD GONOSUMDB=github.com/{UPSTREAM}
        {install_command("GOTOOLCHAIN")}
        go mod init example.com/application
        {install_command("go get")}
        go build -o check .
        cp "$GOMODCACHE/github.com/{UPSTREAM}/client@{NEWEST}/LICENSE" .""", application)
    assert NEWEST in sh("./pemba version", application)
    assert "replace" not in (application / "go.mod").read_text()
    expect((application / "LICENSE").read_text().strip(), LICENSE)


def digest(image):
    return "sha256:" + sh(f"skopeo inspect --raw docker://{image} | sha256sum").split()[0]


def expect_latest(registries, tag):
    expect(digest(f"{IMAGE}:latest"), digest(f"{IMAGE}:{tag}"))
    expect(sh("npm view --prefer-online @pemba-authz/client dist-tags.latest"), tag[1:])
    expect(registries.latest_releases[UPSTREAM], tag)


def expect_released(registries, run):
    """Checks that the GitHub release has the run's files, and that they, the image and the chart were attested."""
    [release] = [release for release in registries.releases if (release["repository"], release["tag_name"]) == (run.repository, run.tag)]
    expect((release["draft"], release["prerelease"]), (False, "-" in run.tag))
    files = {path.name: "sha256:" + hashlib.sha256(path.read_bytes()).hexdigest() for path in run.artifact.iterdir()}
    expect({asset["name"]: asset["digest"] for asset in release["assets"]}, files)
    image = "ghcr.io/" + run.repository.lower()
    chart = f"{image}/charts/pemba"
    expect(run.attested, {*files, f"{image}@{digest(f'{image}:{run.tag}')}", f"{chart}@{digest(f'{chart}:{run.tag[1:]}')}"})
    manifests = sh(f"helm template oci://{chart} --version {run.tag[1:]}")
    expect(set(re.findall(r'image: "(.*)"', manifests)), {f"{image}:{run.tag}"})


@contextlib.contextmanager
def no_writes(registries):
    registries.writes.clear()
    yield
    expect(registries.writes, [])


def publish_first_release(registries, run):
    announce("a registry error is not taken for an unpublished version")
    for fault in [("ghcr.io/token", 403), ("ghcr.io/v2/.*/manifests/v", 401), ("charts/pemba/manifests", 500), ("manifests/latest", 429),
                  (NPM_HOST, 503), ("pypi.org", 0), ("api.github.com", 502)]:
        registries.fault = fault
        with no_writes(registries), failure(f"HTTP {fault[1]}" if fault[1] else "Cannot reach"):
            run.publish(registries)
    registries.fault = None

    announce("the first release waits for npm's manual publication")
    with failure("publish the first version by hand"):
        run.publish(registries)
    sh(f"npm publish ./pemba-authz-client-*.tgz --access public --//{NPM_HOST}/:_authToken={NPM_TOKEN}", run.artifact)
    registries.has_npm_publisher = True
    run.publish(registries, ["npm", "pypi", "github"])
    expect_released(registries, run)
    expect_latest(registries, run.tag)


def publish_with_failures(registries, run):
    announce("a release fails at each destination in turn, and is rerun")
    for request, job, message in [
        ("PUT ghcr.io.*/charts/pemba/manifests", "ghcr", "Publish the image and the chart"),
        ("PUT ghcr.io.*/manifests/latest", "ghcr", "Publish the image and the chart"),
        (None, "ghcr", None),
        (f"PUT {NPM_HOST}", "npm", "Publish the npm package"),
        (None, "npm", None),
        ("POST upload.pypi.org", "pypi", "Publish the wheel"),
        (None, "pypi", None),
        ("POST uploads.github.com.*vsix", "github", "Publish the GitHub release"),
    ]:
        registries.fault = request and (request, 403)
        with failure(message) if request else contextlib.nullcontext():
            run.publish(registries, [job])
    registries.fault = None
    expect(registries.releases[-1]["draft"], True)
    run.publish(registries)
    expect_released(registries, run)
    expect_latest(registries, run.tag)


def reject_changed_files(registries, run, other):
    """Reruns a published release, each time with one file from another build of the same version."""
    announce("a rerun with different content fails and changes nothing")
    for pattern, what in [("*.oci.tar", "The image"), ("pemba-[0-9]*.tgz", "The chart"), ("pemba-authz-*", "The npm package"),
                          ("*.whl", "The wheel"), ("*.deb", "The release file")]:
        with tempfile.TemporaryDirectory() as changed:
            sh(f"cp {run.artifact}/* . && cp {other.artifact}/{pattern} . && sha256sum THIRD* pemba* >SHA256SUMS", changed)
            with no_writes(registries), failure(f"::error::{what}"):
                Run(run.repository, run.tag, Path(changed)).publish(registries)


def reject_other_versions(registries, run, published):
    """Starts a release, each time with one package that claims to be a published version."""
    announce("a package of another version fails the release before it publishes anything")
    for pattern, what in [("pemba-[0-9]*.tgz", "The chart"), ("pemba-authz-*", "The npm package")]:
        with tempfile.TemporaryDirectory() as changed:
            sh(f"cp {run.artifact}/* . && cp {published.artifact}/{pattern} {pattern} && sha256sum THIRD* pemba* >SHA256SUMS", changed)
            with no_writes(registries), failure(f"::error::{what} is not"):
                Run(run.repository, run.tag, Path(changed)).publish(registries)


def reject_wrapped_manifest(registries, run):
    announce("other files cannot hide the npm package's real version")
    with tempfile.TemporaryDirectory() as changed:
        sh(f"""cp {run.artifact}/* . && mkdir -p package/a package/z
            echo '{{"name": "@pemba-authz/client", "version": "{run.tag[1:]}", "hidden":' >package/a/package.json
            echo '{{"name": "@pemba-authz/client", "version": "9.9.9"}}' >package/package.json
            echo '}}' >package/z/package.json
            tar -czf pemba-authz-*.tgz package/a package/package.json package/z
            rm -r package && sha256sum THIRD* pemba* >SHA256SUMS""", changed)
        with no_writes(registries), failure("::error::The npm package is not"):
            Run(run.repository, run.tag, Path(changed)).publish(registries)


def check_licenses(run):
    announce("every package has the license")
    version, arch = run.tag[1:], sh("dpkg --print-architecture")
    linux = f"pemba_{version}_linux_{arch}"
    unzip = "python3 -c 'import sys, zipfile; print(zipfile.ZipFile(sys.argv[1]).read(sys.argv[2]).decode())'"
    wheel = f"{unzip} *.whl pemba_client-{version}.dist-info"
    for command in [
        f"tar -xOf {linux}.tar.gz {linux}/LICENSE",
        f"dpkg-deb --fsys-tarfile {linux}.deb | tar -xO ./usr/share/doc/pemba/copyright",
        f"rpm2archive - <{linux}.rpm | tar -xzO ./usr/share/licenses/pemba/LICENSE",
        f"docker cp $(docker create --quiet {IMAGE}):/usr/share/doc/pemba/LICENSE - | tar -xO",
        f"tar -xOf pemba-{version}.tgz pemba/LICENSE",
        "tar -xOf pemba-authz-*.tgz package/LICENSE",
        f"{wheel}/licenses/LICENSE",
        f"{unzip} *.vsix extension/LICENSE.txt",
    ]:
        expect(sh(command, run.artifact), LICENSE)
    for command in [
        f"rpm --query --queryformat '%{{LICENSE}}' --package {linux}.rpm",
        f"skopeo inspect --raw docker://{IMAGE} | jq -r '.annotations[\"org.opencontainers.image.licenses\"]'",
        f"skopeo inspect --raw docker://{IMAGE}/charts/pemba:{version} | jq -r '.annotations[\"org.opencontainers.image.licenses\"]'",
        "npm view @pemba-authz/client license",
        f"{wheel}/METADATA | sed -n 's/^License: //p'",
        f"{unzip} *.vsix extension/package.json | jq -r .license",
    ]:
        expect(sh(command, run.artifact), LICENSE_ID)


def install_image_and_clients(work):
    announce("install the image and the clients, and make a check with each")
    assert NEWEST in sh(install_command("docker run"))
    node = sh(f"docker run -d --network host -v {ROOT}/examples:/examples:ro {IMAGE} serve --load /examples/docs.yaml")
    sh(f"docker cp {node}:/usr/bin/pemba {LAB}/bin/ && pemba cluster status --wait --timeout 2m")

    testdata = ROOT / "deploy/test/testdata"
    for script in [
        f"{work}/go/check",
        f"{install_command('npm install')} >&2 && cp {testdata}/check.mjs . && node check.mjs",
        # The lab's index has only the wheel, so its dependencies are Debian's.
        f"""{sys.executable} -m venv --without-pip --system-site-packages venv
            python3() {{ venv/bin/python3 "$@"; }}
            python3 -m {install_command('pip install')} >&2
            python3 {testdata}/check.py""",
    ]:
        expect(sh(script, tempfile.mkdtemp()).lower().split(), ["true", "false"])
    sh(f"docker stop {node}")


def install_chart():
    announce("install the chart with its default image, and make a check")
    directory = Path(tempfile.mkdtemp())
    domain = "authz.svc.cluster.local"
    issue_certificate(directory / "tls", [f"pemba.{domain}", f"pemba-voters.{domain}", f"*.pemba-voters.{domain}"])
    values = {"replicas": 1, "tls": {"existingSecret": "pemba-tls"}, "resources": {"requests": {"cpu": "100m", "memory": "1Gi"}}}
    (directory / "values.yaml").write_text(json.dumps(values))
    sh(f"""kubectl create namespace authz
        pemba key create ops --scopes all --keys-file keys.txt --out ops.key
        kubectl -n authz create secret generic pemba-keys --from-file keys.txt
        kubectl -n authz create secret generic pemba-tls --from-file tls.crt --from-file tls.key --from-file ca.crt={LAB}/lab.crt
        {install_command("helm install")}""", directory)
    expect(sh("kubectl -n authz get pod pemba-0 -o 'jsonpath={.spec.containers[0].image}'"), f"{IMAGE}:{NEWEST}")
    decision = sh(f"""pemba cluster status --wait --timeout 2m >&2
        pemba import {ROOT}/examples/docs.yaml >&2
        pemba check document:welcome view user:ben""",
                  PEMBA_ADDR=f"pemba.{domain}:50051", PEMBA_KEY_FILE=f"{directory}/ops.key", PEMBA_TLS_CA=f"{LAB}/lab.crt")
    expect(decision, "allowed")


def publish(work):
    assert os.uname().nodename == "lab", "run this in lab.sh, where the real registries are unreachable"
    registries = Registries()
    first, newest, fork = workflow_run(work, FIRST), workflow_run(work, NEWEST), workflow_run(work, FIRST, FORK)
    publish_first_release(registries, first)
    reject_other_versions(registries, newest, first)
    reject_wrapped_manifest(registries, newest)
    publish_with_failures(registries, newest)

    announce("a prerelease and a backport do not become the latest version")
    candidate, backport = workflow_run(work, CANDIDATE), workflow_run(work, BACKPORT)
    # pip would prefer this wheel to the published one, so it must not reach PyPI.
    extra_wheel = f"pemba_client-{FIRST[1:]}-1-py3-none-any.whl"
    sh(f"cp {first.artifact}/*.whl {extra_wheel}", backport.artifact)
    for run in [candidate, backport]:
        run.publish(registries)
        expect_released(registries, run)
        expect_latest(registries, NEWEST)
    assert extra_wheel not in registries.wheels
    for arch in ["amd64", "arm64"]:
        expect(sh(f"skopeo --override-arch {arch} inspect --format '{{{{.Architecture}}}}' docker://{IMAGE}:{BACKPORT}"), arch)

    announce("a rerun of an older release changes nothing")
    with no_writes(registries):
        first.publish(registries)
    reject_changed_files(registries, first, fork)

    announce("a fork publishes under its own name, and not to npm or PyPI")
    registries.writes.clear()
    fork.publish(registries)
    expect([request for request in registries.writes if FORK.lower() not in request.lower()], [])
    expect_released(registries, fork)
    for name in [":latest", f"/charts/pemba:{FIRST[1:]}"]:
        manifest = json.loads(sh(f"skopeo inspect --raw docker://ghcr.io/{FORK.lower()}{name}"))
        expect(manifest["annotations"]["org.opencontainers.image.source"], f"https://github.com/{FORK}")

    check_licenses(newest)
    install_image_and_clients(work)
    install_chart()


if __name__ == "__main__":
    assert os.geteuid() != 0, "run this as an ordinary user, because root would hide permission errors"
    match sys.argv[1:]:
        case ["build", directory]:
            build(Path(directory).resolve())
        case ["publish", directory]:
            publish(Path(directory).resolve())
        case _:
            sys.exit(__doc__)
