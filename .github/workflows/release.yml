# Builds the files of a release and keeps them with the run. For a tag, it also publishes them to ghcr.io, npm, PyPI and GitHub.
# See RELEASING.md. deploy/test/publish.py runs these steps against local registries.
name: Release
on:
  push:
    # Only this workflow builds the release files for all platforms.
    branches: [main]
    tags: ["v*"]
  workflow_dispatch:
permissions:
  contents: read
# Tags publish one at a time, so that an older version cannot overtake a newer one and become "latest".
concurrency: release-${{ github.ref_type == 'tag' && 'tags' || github.run_id }}
defaults:
  run:
    # Naming the shell turns on pipefail.
    shell: bash
env:
  # The repository that owns the package names on npm and PyPI. Forks skip these two registries.
  PACKAGE_OWNER: pemba-authz/pemba
jobs:
  build:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          check-latest: true
          cache: false
      - uses: actions/setup-node@v5
        with:
          node-version: 22
      - name: Require a license
        if: github.ref_type == 'tag'
        run: |
          grep -qs '[[:alnum:]]' LICENSE || { echo "add a LICENSE file before you tag"; exit 1; }
          grep -qs '[[:alnum:]]' deploy/spdx-license.txt || { echo "write the license's SPDX identifier to deploy/spdx-license.txt before you tag"; exit 1; }
      # Other prereleases have no equivalent on PyPI, and Go, Helm and npm reject leading zeros.
      - name: Require a version that all registries accept
        if: github.ref_type == 'tag'
        run: |
          number='(0|[1-9][0-9]{0,8})'
          pattern="^v$number\.$number\.$number(-(alpha|beta|rc)\.$number)?$"
          [[ $GITHUB_REF_NAME =~ $pattern ]] || { echo "use a tag such as v1.2.3, v1.2.3-alpha.1, v1.2.3-beta.1 or v1.2.3-rc.1"; exit 1; }
      - name: Require the fixtures of the tag's version
        if: github.ref_type == 'tag'
        run: |
          version=${GITHUB_REF_NAME#v}
          test -d "test/compatibility/testdata/${version%%-*}" || { echo "run \"make fixtures FIXTURES=${version%%-*}\" before you tag"; exit 1; }
      - name: Require the tags of the Go modules
        if: github.ref_type == 'tag'
        run: |
          for module in tuple proto client; do
            grep -q "/pemba/$module $GITHUB_REF_NAME$" go.mod || { echo "run \"make tidy REQUIRE=$GITHUB_REF_NAME\" before you tag"; exit 1; }
            git tag --points-at HEAD | grep -qxF "$module/$GITHUB_REF_NAME" || { echo "push the tag $module/$GITHUB_REF_NAME first"; exit 1; }
          done
          make pin-modules
          git diff --cached --exit-code || { echo "tag the commit that \"make pin-modules\" prepares"; exit 1; }
      - name: Install PostgreSQL
        run: sudo apt-get update && sudo apt-get install -y --no-install-recommends postgresql
      - name: Upgrade a cluster of the previous release
        run: |
          previous=$(git tag --list 'v*' --merged HEAD --no-contains HEAD --sort=-creatordate | sed -n 1p)
          if [ -n "$previous" ]; then make upgrade-test FROM="$previous"; else echo "there is no earlier tag"; fi
      - name: Scan for vulnerabilities
        run: make vulncheck VULNDB=https://vuln.go.dev
      # A commit may have two tags, such as v1.0.0-rc.1 and v1.0.0, and "git describe" may choose the wrong one.
      - if: github.ref_type == 'tag'
        run: echo "VERSION=$GITHUB_REF_NAME" >>"$GITHUB_ENV"
      - run: make release REPOSITORY="$GITHUB_REPOSITORY"
      - uses: actions/upload-artifact@v6
        with:
          name: dist
          path: dist/
          # A run can be rerun for 30 days.
          retention-days: ${{ github.ref_type == 'tag' && 30 || 14 }}
          if-no-files-found: error

  # The remaining jobs can publish. They have no checkout, and run nothing from the repository or from the artifact.
  # They use the skopeo, helm, npm, gh and jq of the runner's image.
  ghcr:
    if: github.ref_type == 'tag'
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: read
      packages: write
      id-token: write
      attestations: write
    steps:
      - &download
        uses: actions/download-artifact@v7
        with:
          name: dist
          path: dist
      # Every job starts with this step. So the first job finds all conflicts before anything is published, and a job
      # that is rerun days later does not act on old results.
      - &compare
        name: Compare the files with what is published
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          fail() { echo "::error::$*"; exit 1; }
          sha256() { sha256sum <"$1" | cut -d ' ' -f 1; }
          # pass NAME VALUE sets a variable for the job's later steps.
          pass() { echo "$1=$2" | tee -a "$GITHUB_ENV"; }

          # exists URL [CURL OPTION...] downloads to response.json. Only HTTP 404 means "no". Other errors end the job.
          exists() {
            local status
            status=$(curl --silent --show-error --location --max-time 60 --output response.json --write-out '%{http_code}' "$@") ||
              fail "Cannot reach $1. Rerun the failed jobs."
            [ "$status" = 200 ] || [ "$status" = 404 ] || fail "$1 returned HTTP $status. Fix the cause, and rerun the failed jobs."
            [ "$status" = 200 ]
          }
          # manifest_exists REPOSITORY TAG is "exists" for ghcr.io.
          manifest_exists() {
            local token
            exists "https://ghcr.io/token?service=ghcr.io&scope=repository:$1:pull" --user "$GITHUB_ACTOR:$GH_TOKEN" || fail "ghcr.io issued no token."
            token=$(jq --exit-status --raw-output .token response.json) || fail "ghcr.io issued no token."
            exists "https://ghcr.io/v2/$1/manifests/$2" --header "Authorization: Bearer $token" \
              --header 'Accept: application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json' \
              --header 'Accept: application/vnd.docker.distribution.manifest.list.v2+json, application/vnd.docker.distribution.manifest.v2+json'
          }
          # is_published WHAT PUBLISHED BUILT compares two digests, and ends the job if they differ. PUBLISHED may be "none".
          is_published() {
            [ "$2" != none ] || return 1
            [ "$2" = "$3" ] || fail "$1 is already published with different content: $2, not $3. A published version is never" \
              "replaced. Rerun only the failed jobs of the run that published it, or tag a new version."
          }

          (cd dist && sha256sum --check --quiet SHA256SUMS)
          tag=$GITHUB_REF_NAME
          version=${tag#v}
          image=${GITHUB_REPOSITORY,,}
          pass VERSION "$version"
          pass IMAGE "ghcr.io/$image"
          pass CHARTS "ghcr.io/$image/charts"

          # helm and npm take the destination from the package, so a compromised build could aim at another version.
          # In package.json, publishConfig and tag would also override npm's settings.
          [ "$(helm show chart "dist/pemba-$version.tgz" | grep -E '^(name|version):')" = $'name: pemba\nversion: '"$version" ] ||
            fail "The chart is not pemba $version."
          # Parse each file separately, or two other files could wrap the real one in a harmless JSON object.
          tar -xzf "dist/pemba-authz-client-$version.tgz" --wildcards '*package.json' --to-command 'jq .' |
            jq --exit-status --slurp --arg version "$version" \
              'all(. == {type: "commonjs"} or [.name, .version, .publishConfig, .tag] == ["@pemba-authz/client", $version, null, null])' >/dev/null ||
            fail "The npm package is not @pemba-authz/client $version, or it sets publishConfig or tag."

          built=$(tar -xOf "dist/pemba_$version.oci.tar" index.json | jq --raw-output '.manifests[0].digest')
          published=none
          if manifest_exists "$image" "$tag"; then published=sha256:$(sha256 response.json); fi
          is_published "The image" "$published" "$built" || pass PUBLISH_IMAGE true

          # A chart's manifest has a timestamp, so compare its layer, which is the chart's archive.
          published=none
          if manifest_exists "$image/charts/pemba" "$version"; then published=$(jq --raw-output '.layers[0].digest' response.json); fi
          is_published "The chart" "$published" "sha256:$(sha256 "dist/pemba-$version.tgz")" || pass PUBLISH_CHART true

          if [ "$image" = "${PACKAGE_OWNER,,}" ]; then
            built=sha512-$(openssl dgst -sha512 -binary "dist/pemba-authz-client-$version.tgz" | base64 --wrap 0)
            published=none
            registry=$(npm config get registry)
            if exists "${registry%/}/@pemba-authz%2fclient"; then
              published=$(jq --raw-output --arg version "$version" '.versions[$version] | if . then .dist.integrity else "none" end' response.json)
            fi
            is_published "The npm package" "$published" "$built" || pass PUBLISH_NPM true

            # Take only this version's wheel, because PyPI would add any other to an older release. 1.2.3-beta.1 is 1.2.3b1 there.
            wheel=pemba_client-$(sed 's/-alpha./a/; s/-beta./b/; s/-rc./rc/' <<<"$version")-py3-none-any.whl
            mkdir wheel
            cp "dist/$wheel" wheel/
            published=none
            if exists https://pypi.org/simple/pemba-client/ --header 'Accept: application/vnd.pypi.simple.v1+json'; then
              published=$(jq --raw-output --arg name "$wheel" 'first(.files[] | select(.filename == $name).hashes.sha256) // "none"' response.json)
            fi
            is_published "The wheel" "$published" "$(sha256 "wheel/$wheel")" || pass PUBLISH_WHEEL true
          else
            echo "::notice::Only $PACKAGE_OWNER publishes to npm and PyPI. The GitHub release has both packages as files."
          fi

          # This request does not find drafts. Their files are unpublished, and may be replaced.
          exists "$GITHUB_API_URL/repos/$GITHUB_REPOSITORY/releases/tags/$tag" --header "Authorization: Bearer $GH_TOKEN" ||
            echo '{"assets": []}' >response.json
          mkdir unpublished
          for file in dist/*; do
            published=$(jq --raw-output --arg name "${file#dist/}" \
              'first(.assets[] | select(.name == $name and .state == "uploaded") | .digest | tostring) // "none"' response.json)
            is_published "The release file ${file#dist/}" "$published" "sha256:$(sha256 "$file")" || ln "$file" unpublished/
          done

          # The image is published first, so its tag "latest" decides for all registries whether this version is the newest.
          latest=$tag
          if manifest_exists "$image" latest; then
            latest=$(jq --exit-status --raw-output '.annotations["org.opencontainers.image.version"]' response.json) ||
              fail "ghcr.io/$image:latest is not a release. Remove that tag, and rerun the failed jobs."
          fi
          if [[ $tag == *-* ]]; then
            pass CHANNEL next
          elif printf '%s\n' "$latest" "$tag" | sort --version-sort --check=quiet; then
            pass CHANNEL latest
          else
            pass CHANNEL backport
          fi
      # GitHub signs for a private repository only on its Enterprise plan.
      - name: Sign the provenance of the files
        if: ${{ !github.event.repository.private }}
        uses: actions/attest@v4
        with:
          subject-path: dist/*
      - name: Publish the image and the chart
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          # actions/attest reads the credentials from Docker's file.
          export REGISTRY_AUTH_FILE=$HOME/.docker/config.json
          skopeo login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          if [ -n "$PUBLISH_IMAGE" ]; then
            skopeo copy --all --preserve-digests "oci-archive:dist/pemba_$VERSION.oci.tar" "docker://$IMAGE:v$VERSION"
          fi
          if [ -n "$PUBLISH_CHART" ]; then
            helm push "dist/pemba-$VERSION.tgz" "oci://$CHARTS"
          fi
          if [ "$CHANNEL" = latest ]; then
            skopeo copy --all --preserve-digests "docker://$IMAGE:v$VERSION" "docker://$IMAGE:latest"
          fi
          digest() { skopeo inspect --raw "docker://$1" | sha256sum | cut -d ' ' -f 1; }
          image=$(digest "$IMAGE:v$VERSION")
          chart=$(digest "$CHARTS/pemba:$VERSION")
          printf '%s\n' "IMAGE_DIGEST=sha256:$image" "CHART_DIGEST=sha256:$chart" >>"$GITHUB_ENV"
      - name: Sign the provenance of the image
        if: ${{ !github.event.repository.private }}
        uses: actions/attest@v4
        with:
          subject-name: ${{ env.IMAGE }}
          subject-digest: ${{ env.IMAGE_DIGEST }}
          push-to-registry: true
          create-storage-record: false
      - name: Sign the provenance of the chart
        if: ${{ !github.event.repository.private }}
        uses: actions/attest@v4
        with:
          subject-name: ${{ env.CHARTS }}/pemba
          subject-digest: ${{ env.CHART_DIGEST }}
          push-to-registry: true
          create-storage-record: false

  # npm and PyPI trust this file's name and the job's environment. Both tools sign the provenance themselves.
  npm:
    needs: ghcr
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: npm
    permissions:
      contents: read
      packages: read
      id-token: write
    steps:
      - *download
      - *compare
      # Trusted publishing needs npm 11.5.1 or later, which comes with Node.js 24.5.
      - if: env.PUBLISH_NPM
        uses: actions/setup-node@v5
        with:
          node-version: ^24.5.0
          package-manager-cache: false
      - name: Publish the npm package
        if: env.PUBLISH_NPM
        run: |
          # Without "./", npm would take the path for a GitHub repository.
          npm publish "./dist/pemba-authz-client-$VERSION.tgz" --access public --tag "$CHANNEL" --ignore-scripts || {
            echo "::error::If npm reports ENEEDAUTH or E404, the package has no trusted publisher. You must publish the first version by hand" \
              "and then add one; see RELEASING.md. Then rerun the failed jobs."
            exit 1
          }

  pypi:
    needs: ghcr
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: pypi
    permissions:
      contents: read
      packages: read
      id-token: write
    steps:
      - *download
      - *compare
      - name: Publish the wheel
        if: env.PUBLISH_WHEEL
        uses: pypa/gh-action-pypi-publish@cef221092ed1bacb1cc03d23a2d87d1d172e277b # v1.14.0
        with:
          packages-dir: wheel

  # The GitHub release notifies users, so it comes last. It stays a draft until it has all its files.
  github:
    needs: [npm, pypi]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
      packages: read
    steps:
      - *download
      - *compare
      - name: Publish the GitHub release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          tag=$GITHUB_REF_NAME
          is_draft=$(gh api --paginate "repos/$GH_REPO/releases" --jq '.[] | select(.tag_name == env.GITHUB_REF_NAME).draft')
          if [ -z "$is_draft" ]; then
            gh release create "$tag" --draft --verify-tag --title "$tag" \
              --notes "See the [changelog]($GITHUB_SERVER_URL/$GH_REPO/blob/$tag/CHANGELOG.md)."
          fi
          if [ -n "$(ls unpublished)" ]; then
            gh release upload "$tag" unpublished/* --clobber
          fi
          if [ "$is_draft" != false ]; then
            case $CHANNEL in
              latest) gh release edit "$tag" --draft=false --prerelease=false --latest ;;
              backport) gh release edit "$tag" --draft=false --prerelease=false --latest=false ;;
              next) gh release edit "$tag" --draft=false --prerelease --latest=false ;;
            esac
          fi
