package containerd

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	ggcr "github.com/google/go-containerregistry/pkg/v1/types"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/jsonstream"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine"
)

// foreignArch is an architecture that this machine does not have.
const foreignArch = "riscv64"

// pushIndex uploads an index for the host's architecture and foreignArch to the fixture's registry.
func (fx *fixture) pushIndex(t *testing.T, repo string) (ref string, index v1.ImageIndex) {
	t.Helper()
	index = mutate.IndexMediaType(empty.Index, ggcr.OCIImageIndex)
	for _, arch := range []string{runtime.GOARCH, foreignArch} {
		img, err := busybox(repo + arch)
		if err != nil {
			t.Fatal(err)
		}

		c, err := img.ConfigFile()
		if err != nil {
			t.Fatal(err)
		}

		c = c.DeepCopy()
		c.Architecture = arch
		if img, err = mutate.ConfigFile(img, c); err != nil {
			t.Fatal(err)
		}

		index = mutate.AppendManifests(index, mutate.IndexAddendum{
			Add:        img,
			Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: "linux", Architecture: arch}},
		})
	}

	ref = fx.registry + "/" + repo
	n, err := name.ParseReference(ref, name.Insecure)
	if err != nil {
		t.Fatal(err)
	}

	if err := remote.WriteIndex(n, index); err != nil {
		t.Fatal(err)
	}

	return ref, index
}

// TestPlatforms uses a multi-platform image, first with only the foreign platform pulled and then with both.
func TestPlatforms(t *testing.T) {
	fx := sharedFixture(t)
	ctx := t.Context()
	ref, index := fx.pushIndex(t, "many/arches:1")
	digest, err := index.Digest()
	if err != nil {
		t.Fatal(err)
	}

	host, other := &ocispec.Platform{OS: "linux", Architecture: runtime.GOARCH}, &ocispec.Platform{
		OS:           "linux",
		Architecture: foreignArch,
	}

	missing := &ocispec.Platform{OS: "linux", Architecture: "s390x"}
	lacks := func(p *ocispec.Platform) string {
		return fmt.Sprintf("image with reference %s was found but does not provide the specified platform (linux/%s)",
			ref, p.Architecture)
	}
	err = fx.engine.Pull(ctx, ref, engine.PullOptions{Platform: missing}, nil)
	if !errdefs.IsNotFound(err) ||
		!strings.HasPrefix(err.Error(), "no matching manifest for linux/s390x in the manifest list entries") {
		t.Errorf("a platform that the index lacks: %v", err)
	}

	if err := fx.engine.Pull(ctx, ref, engine.PullOptions{Platform: other}, nil); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		_, err := fx.engine.RemoveImage(t.Context(), ref, true)
		if err != nil && !errdefs.IsNotFound(err) && !errors.Is(err, t.Context().Err()) {
			t.Error(err)
		}
	})

	i, err := fx.engine.InspectImage(ctx, ref, nil)
	if err != nil || i.Architecture != foreignArch || i.ID != digest.String() {
		t.Fatalf("inspect: %+v, %v", i, err)
	}

	if _, err = fx.engine.InspectImage(ctx, ref, host); !errdefs.IsNotFound(err) || err.Error() != lacks(host) {
		t.Errorf("inspect --platform: %v", err)
	}

	none := &container.HostConfig{NetworkMode: "none"}
	_, _, err = fx.engine.Create(ctx, engine.Spec{
		Config:     &container.Config{Image: ref},
		HostConfig: none,
		Platform:   "linux/" + runtime.GOARCH,
	})
	if !errdefs.IsNotFound(err) || err.Error() != lacks(host) {
		t.Errorf("create --platform: %v", err)
	}

	_, warnings, err := fx.engine.Create(ctx, engine.Spec{
		Name:       "stranger",
		Config:     &container.Config{Image: ref},
		HostConfig: none,
	})
	if err != nil || len(warnings) != 1 ||
		!strings.Contains(warnings[0], "platform (linux/"+foreignArch+") does not match the detected host platform") {
		t.Errorf("create: warnings %q, %v", warnings, err)
	}

	if err == nil {
		if err := fx.engine.Remove(ctx, "stranger", true); err != nil {
			t.Error(err)
		}
	}

	// Pushing an incomplete index pushes only the available manifest.
	copied := fx.registry + "/many/copies:1"
	if err := fx.engine.TagImage(ctx, ref, copied); err != nil {
		t.Fatal(err)
	}

	var output []jsonstream.Message
	if err := fx.engine.Push(ctx, copied, engine.PushOptions{}, func(m jsonstream.Message) { output = append(output, m) }); err != nil {
		t.Fatal(err)
	}

	if !slices.ContainsFunc(output, func(m jsonstream.Message) bool {
		return m.Aux != nil && strings.Contains(string(*m.Aux), `"manifestPushedInsteadOfIndex":true`)
	}) {
		t.Errorf("the push did not report the omitted platforms: %+v", output)
	}

	d, err := fx.engine.Distribution(ctx, copied, nil)
	if err != nil || d.Descriptor.Digest.String() == digest.String() || len(d.Platforms) != 1 ||
		d.Platforms[0].Architecture != foreignArch {
		t.Errorf("what was pushed: %+v, %v", d, err)
	}

	if err := fx.engine.Push(ctx, copied, engine.PushOptions{Platform: host}, nil); !errdefs.IsNotFound(err) ||
		!strings.HasSuffix(err.Error(), "does not provide the specified platform (linux/"+runtime.GOARCH+")") {
		t.Errorf("push --platform: %v", err)
	}

	err = fx.engine.Save(ctx, []string{ref}, []ocispec.Platform{*host}, io.Discard)
	if !errdefs.IsNotFound(err) || err.Error() != lacks(host) {
		t.Errorf("save --platform: %v", err)
	}

	// With both platforms available, the whole index is pushed.
	if err := fx.engine.Pull(ctx, ref, engine.PullOptions{}, nil); err != nil {
		t.Fatal(err)
	}

	if i, err = fx.engine.InspectImage(ctx, ref, nil); err != nil || i.Architecture != runtime.GOARCH {
		t.Errorf("inspect: %+v, %v", i, err)
	}

	if i, err = fx.engine.InspectImage(ctx, ref, other); err != nil || i.Architecture != foreignArch {
		t.Errorf("inspect --platform: %+v, %v", i, err)
	}

	if code, out := fx.runToExit(t, engine.Spec{Config: &container.Config{
		Image: ref,
		Cmd:   []string{"cat", "/etc/mark"},
	}}); code != 0 || strings.TrimSpace(out) != "many/arches:1"+runtime.GOARCH {
		t.Errorf("run: %d %q", code, out)
	}

	if err := fx.engine.Push(ctx, copied, engine.PushOptions{}, nil); err != nil {
		t.Fatal(err)
	}

	d, err = fx.engine.Distribution(ctx, copied, nil)
	if err != nil || d.Descriptor.Digest.String() != digest.String() || len(d.Platforms) != 2 {
		t.Errorf("what was pushed: %+v, %v", d, err)
	}

	if _, err := fx.engine.RemoveImage(ctx, copied, false); err != nil {
		t.Error(err)
	}
}

// A saved archive is both an OCI layout and a Docker archive. Loading it restores names and digests.
func TestSaveAndLoad(t *testing.T) {
	fx := sharedFixture(t)
	ctx := t.Context()
	ref, _ := fx.pushIndex(t, "saved/arches:2")
	other := ocispec.Platform{OS: "linux", Architecture: foreignArch}
	one, err := busybox("one to be saved")
	if err != nil {
		t.Fatal(err)
	}

	single := fx.push(t, "saved/one:1", one)
	for r, p := range map[string]*ocispec.Platform{ref: &other, single: nil} {
		if err := fx.engine.Pull(ctx, r, engine.PullOptions{Platform: p}, nil); err != nil {
			t.Fatal(err)
		}
	}

	if err := fx.engine.TagImage(ctx, single, "saved:again"); err != nil {
		t.Fatal(err)
	}

	refs := []string{ref, single, "saved:again"}
	ids := map[string]string{}
	for _, r := range refs {
		i, err := fx.engine.InspectImage(ctx, r, nil)
		if err != nil {
			t.Fatal(err)
		}

		ids[r] = i.ID
	}

	var b bytes.Buffer
	if err := fx.engine.Save(ctx, refs, nil, &b); err != nil {
		t.Fatal(err)
	}

	files := map[string][]byte{}
	for r := tar.NewReader(bytes.NewReader(b.Bytes())); ; {
		h, err := r.Next()
		if err == io.EOF {
			break
		}
		if err != nil {
			t.Fatal(err)
		}

		if files[h.Name], err = io.ReadAll(r); err != nil {
			t.Fatal(err)
		}
	}

	var idx ocispec.Index
	if err := json.Unmarshal(files["index.json"], &idx); err != nil || len(idx.Manifests) != 3 {
		t.Errorf("index.json %s, %v", files["index.json"], err)
	}

	if !bytes.Contains(files["oci-layout"], []byte(`"imageLayoutVersion":"1.0.0"`)) {
		t.Errorf("oci-layout %s", files["oci-layout"])
	}

	for _, r := range refs { // go-containerregistry looks the tag up in manifest.json
		tag, err := name.NewTag(r, name.Insecure)
		if err != nil {
			t.Fatal(err)
		}

		open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(b.Bytes())), nil }
		if img, err := tarball.Image(open, &tag); err != nil {
			t.Errorf("manifest.json has no %s: %v\n%s", r, err, files["manifest.json"])
		} else if layers, err := img.Layers(); err != nil || len(layers) != 2 {
			t.Errorf("%s has %d layers, %v", r, len(layers), err)
		}
	}

	for _, r := range refs {
		if _, err := fx.engine.RemoveImage(ctx, r, false); err != nil {
			t.Fatal(err)
		}
	}

	names, err := fx.engine.Load(ctx, bytes.NewReader(b.Bytes()))
	slices.Sort(names)
	slices.Sort(refs)
	if err != nil || !slices.Equal(names, refs) {
		t.Errorf("loaded %q, %v; want %q", names, err, refs)
	}

	// Two indexes with no available platform in common are both saved, but without manifest.json.
	here, _ := fx.pushIndex(t, "saved/here:3")
	if err := fx.engine.Pull(ctx, here, engine.PullOptions{}, nil); err != nil {
		t.Fatal(err)
	}

	b.Reset()
	if err := fx.engine.Save(ctx, []string{ref, here}, nil, &b); err != nil {
		t.Fatal(err)
	}

	if bytes.Contains(b.Bytes(), []byte("manifest.json")) {
		t.Error("manifest.json refers to missing content")
	}

	if names, err := fx.engine.Load(ctx, &b); err != nil || !slices.Equal(names, []string{ref, here}) {
		t.Errorf("loaded %q, %v", names, err)
	}

	if _, err := fx.engine.RemoveImage(ctx, here, false); err != nil {
		t.Error(err)
	}

	for _, r := range refs {
		if i, err := fx.engine.InspectImage(ctx, r, nil); err != nil || i.ID != ids[r] {
			t.Errorf("%s is %v; want %s; %v", r, i, ids[r], err)
		}

		if _, err := fx.engine.RemoveImage(ctx, r, false); err != nil {
			t.Error(err)
		}
	}
}
