package main

import (
	"encoding/json"
	"encoding/pem"
	"maps"
	"slices"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	oci "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/crypto/x509roots/fallback/bundle"
)

// imageConfig is the container's runtime configuration. It must agree with the last stage of the Dockerfile.
// The script deploy/test/image.sh checks this.
var imageConfig = oci.ImageConfig{
	User:         "10001:10001",
	Env:          []string{"PATH=/usr/bin", "PEMBA_DATA_DIR=/data/pemba"},
	Entrypoint:   []string{"/usr/bin/pemba"},
	Cmd:          []string{"serve"},
	WorkingDir:   "/data",
	Volumes:      map[string]struct{}{"/data": {}},
	ExposedPorts: map[string]struct{}{"50051/tcp": {}, "7070/tcp": {}, "9464/tcp": {}},
}

// blobs holds the contents of an OCI image layout, indexed by digest.
type blobs map[digest.Digest][]byte

// add stores data and returns the descriptor that refers to it.
func (b blobs) add(mediaType string, data []byte) oci.Descriptor {
	d := digest.FromBytes(data)
	b[d] = data
	return oci.Descriptor{MediaType: mediaType, Digest: d, Size: int64(len(data))}
}

// mustJSON encodes v as JSON. It panics if the type of v cannot be encoded.
func mustJSON(v any) []byte {
	data, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return data
}

// addImage adds a multi-platform container image of the programs, as a tar archive of an OCI image
// layout.
func (r *release) addImage(programs []program, notices []byte) error {
	content := blobs{}
	schemaV2 := specs.Versioned{SchemaVersion: 2}

	// ghcr.io links the image to the source repository. The release workflow reads the version of "latest" from the index.
	annotations := map[string]string{
		oci.AnnotationTitle:       "pemba",
		oci.AnnotationDescription: "A Zanzibar-style authorization service",
		oci.AnnotationVersion:     "v" + r.version,
		oci.AnnotationSource:      r.sourceURL(),
	}
	if r.license.id != "" {
		annotations[oci.AnnotationLicenses] = r.license.id
	}
	labeled := imageConfig
	labeled.Labels = annotations

	index := oci.Index{Versioned: schemaV2, MediaType: oci.MediaTypeImageIndex, Annotations: annotations}
	for _, p := range programs {
		layer, err := r.tar(append([]entry{
			{name: "data/", mode: 0o700, owner: 10001},
			{name: "etc/", mode: 0o755}, {name: "etc/ssl/", mode: 0o755}, {name: "etc/ssl/certs/", mode: 0o755},
			{name: "etc/ssl/certs/ca-certificates.crt", mode: 0o644, data: rootCertificates()},
			{name: "tmp/", mode: 0o1777},
			{name: "usr/", mode: 0o755}, {name: "usr/bin/", mode: 0o755},
			{name: "usr/bin/pemba", mode: 0o755, data: p.data},
			{name: "usr/share/", mode: 0o755}, {name: "usr/share/doc/", mode: 0o755}, {name: "usr/share/doc/pemba/", mode: 0o755},
			{name: "usr/share/doc/pemba/" + noticesName, mode: 0o644, data: notices},
		}, r.license.entries("usr/share/doc/pemba/"+licenseName)...))
		if err != nil {
			return err
		}

		platform := oci.Platform{OS: p.os, Architecture: p.arch}
		config := oci.Image{
			Created:  &r.time,
			Platform: platform,
			Config:   labeled,
			RootFS:   oci.RootFS{Type: "layers", DiffIDs: []digest.Digest{digest.FromBytes(layer)}},
		}
		manifest := content.add(oci.MediaTypeImageManifest, mustJSON(oci.Manifest{
			Versioned:   schemaV2,
			MediaType:   oci.MediaTypeImageManifest,
			Config:      content.add(oci.MediaTypeImageConfig, mustJSON(config)),
			Layers:      []oci.Descriptor{content.add(oci.MediaTypeImageLayerGzip, compress(layer))},
			Annotations: annotations,
		}))
		manifest.Platform = &platform
		index.Manifests = append(index.Manifests, manifest)
	}

	top := content.add(oci.MediaTypeImageIndex, mustJSON(index))
	top.Annotations = map[string]string{oci.AnnotationRefName: "pemba:v" + r.version}
	layoutIndex := oci.Index{Versioned: schemaV2, MediaType: oci.MediaTypeImageIndex, Manifests: []oci.Descriptor{top}}
	entries := []entry{
		{name: oci.ImageLayoutFile, mode: 0o644, data: mustJSON(oci.ImageLayout{Version: oci.ImageLayoutVersion})},
		{name: oci.ImageIndexFile, mode: 0o644, data: mustJSON(layoutIndex)},
		// Without these entries, skopeo needs root to unpack the archive.
		{name: "blobs/", mode: 0o755}, {name: "blobs/sha256/", mode: 0o755},
	}
	for _, d := range slices.Sorted(maps.Keys(content)) {
		entries = append(entries, entry{name: "blobs/sha256/" + d.Encoded(), mode: 0o644, data: content[d]})
	}

	archive, err := r.tar(entries)
	r.files["pemba_"+r.version+".oci.tar"] = archive
	return err
}

// rootCertificates returns Mozilla's root certificates as PEM. It omits roots that have trust constraints,
// which PEM cannot express.
func rootCertificates() (out []byte) {
	for root := range bundle.Roots() {
		if root.Constraint == nil {
			out = append(out, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate})...)
		}
	}
	return out
}
