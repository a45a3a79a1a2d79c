package httpapi_test

import (
	"context"
	"encoding/base64"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/system"
	"github.com/moby/moby/client"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/api/httpapi/apitest"
	"shoal.dev/shoal/internal/engine"
)

func TestClientImages(t *testing.T) {
	e := apitest.NewEngine()
	c, ctx := newClient(t, engineHandler(e))
	l, err := c.ImageList(ctx, client.ImageListOptions{})
	if err != nil || len(l.Items) != 1 || l.Items[0].Size != 1000 || l.Items[0].RepoDigests == nil {
		t.Errorf("list %+v, %v", l, err)
	}

	i, err := c.ImageInspect(ctx, "hello:1")
	if err != nil || i.Size != 1000 {
		t.Errorf("inspect %+v, %v", i, err)
	}

	load, err := c.ImageLoad(ctx, strings.NewReader("given:1"))
	if err != nil {
		t.Fatal(err)
	}

	b, err := io.ReadAll(load)
	if err != nil || !strings.Contains(string(b), `{"stream":"Loaded image: given:1\n"}`) {
		t.Errorf("load: %s, %v", b, err)
	}

	if _, err := c.DistributionInspect(ctx, "registry.example:5000/a/b:1", client.DistributionInspectOptions{}); err != nil {
		t.Error(err)
	}

	d, err := c.ImageRemove(ctx, "hello:1", client.ImageRemoveOptions{})
	if err != nil || len(d.Items) != 2 || d.Items[0].Untagged != "hello:1" || d.Items[1].Deleted != i.ID {
		t.Errorf("remove %+v, %v", d, err)
	}
}

// tokenRegistry is an engine whose registries answer a login with the user's name as a token.
type tokenRegistry struct{ engine.Engine }

func (e tokenRegistry) Login(ctx context.Context, auth *registry.AuthConfig) (string, error) {
	_, err := e.Engine.Login(ctx, auth)
	return auth.Username, err
}

func TestClientImageOperations(t *testing.T) {
	e := newSpy()
	c, ctx := newClient(t, engineHandler(tokenRegistry{e}))
	if _, err := c.ImageTag(ctx, client.ImageTagOptions{
		Source: "hello:1",
		Target: "team/hello",
	}); err != nil {
		t.Fatal(err)
	}

	hello, err := e.InspectImage(ctx, "team/hello:latest", nil)
	if err != nil || !slices.Contains(hello.RepoTags, "hello:1") {
		t.Fatalf("the new tag names %+v, %v; want hello:1", hello, err)
	}

	if h, err := c.ImageHistory(ctx, "hello:1"); err != nil || len(h.Items) != 1 || h.Items[0].ID != hello.ID {
		t.Errorf("history %+v, %v", h, err)
	}

	read := func(what string, r io.ReadCloser, err error, want string) {
		t.Helper()
		if err != nil {
			t.Errorf("%s: %v", what, err)
			return
		}
		defer r.Close()

		if b, err := io.ReadAll(r); err != nil || !strings.Contains(string(b), want) {
			t.Errorf("%s: %s, %v; want %s", what, b, err, want)
		}
	}
	saved, err := c.ImageSave(ctx, []string{"hello:1", "team/hello"})
	read("save", saved, err, "hello:1 "+hello.ID+"\nteam/hello "+hello.ID)
	imported, err := c.ImageImport(ctx, client.ImageImportSource{
		Source:     strings.NewReader("tar"),
		SourceName: "-",
	}, "new/image",
		client.ImageImportOptions{
			Tag:      "7",
			Message:  "m",
			Changes:  []string{"CMD x"},
			Platform: ocispec.Platform{OS: "linux", Architecture: "arm64"},
		})
	read("import", imported, err, `{"status":"sha256:`)
	o := e.imported
	if o.Name != "new/image:7" || o.Message != "m" || !slices.Equal(o.Changes, []string{"CMD x"}) ||
		o.Platform == nil ||
		o.Platform.Architecture != "arm64" {
		t.Errorf("import got %+v", o)
	}

	auth := base64.URLEncoding.EncodeToString([]byte(`{"username":"u","password":"water"}`))
	pushed, err := c.ImagePush(ctx, "team/hello", client.ImagePushOptions{
		RegistryAuth: auth,
		Platform:     &ocispec.Platform{OS: "linux", Architecture: "amd64"},
	})
	read("push", pushed, err, `{"status":"latest: digest: `+hello.ID)
	if o := e.pushed; o.Auth == nil || o.Auth.Password != "water" || o.AllTags || o.Platform == nil {
		t.Errorf("push got %+v", o)
	}

	pushed, err = c.ImagePush(ctx, "secret/x:1", client.ImagePushOptions{})
	read("a push that is refused", pushed, err, `"error":"the registry wants credentials`)
	pushed, err = c.ImagePush(ctx, "team/hello", client.ImagePushOptions{All: true})
	if err == nil {
		err = pushed.Wait(ctx)
	}

	if err != nil || !e.pushed.AllTags {
		t.Errorf("push of all tags: %+v, %v", e.pushed, err)
	}

	pulled, err := c.ImagePull(ctx, "team/all", client.ImagePullOptions{
		All:       true,
		Platforms: []ocispec.Platform{{OS: "linux", Architecture: "amd64"}},
	})
	read("pull", pulled, err, "Pulling from")
	if o := e.pulled; !o.AllTags || o.Platform == nil || o.Platform.Architecture != "amd64" {
		t.Errorf("pull got %+v", o)
	}

	if l, err := c.RegistryLogin(ctx, client.RegistryLoginOptions{
		Username:      "token",
		Password:      "water",
		ServerAddress: "r.test",
	}); err != nil || l.Auth.Status != "Login Succeeded" || l.Auth.IdentityToken != "token" {
		t.Errorf("login %+v, %v", l, err)
	}

	// Of three images, the one in use stays, with one of its two names.
	runContainer(t, e, "sleep", container.Config{})
	p, err := c.ImagePrune(ctx, client.ImagePruneOptions{Filters: client.Filters{}.Add("dangling", "false")})
	if err != nil || len(p.Report.ImagesDeleted) != 5 || p.Report.SpaceReclaimed != 2000 {
		t.Errorf("prune %+v, %v; want three names, two images and 2000 bytes", p, err)
	}

	if i, err := c.ImageInspect(ctx, "hello:1", client.ImageInspectWithManifests(true)); err != nil || len(i.Manifests) != 1 {
		t.Errorf("inspect with manifests %+v, %v", i, err)
	}

	if i, err := c.ImageInspect(ctx, "hello:1"); err != nil || i.Manifests != nil {
		t.Errorf("inspect %+v, %v", i, err)
	}
}

// sizedDisk is an engine whose sizes on disk all differ, so that a mix-up shows.
type sizedDisk struct{ engine.Engine }

func (e sizedDisk) DiskUsage(ctx context.Context, o engine.DiskUsageOptions) (*system.DiskUsage, error) {
	u, err := e.Engine.DiskUsage(ctx, o)
	if err == nil && o.Containers {
		u.ContainerUsage.TotalSize, u.ContainerUsage.Reclaimable = 11, 7
	}
	if err == nil && o.Images {
		u.ImageUsage.TotalSize, u.ImageUsage.Reclaimable = 12<<20, 3<<20
	}
	return u, err
}

// TestClientDiskUsage checks the current and the legacy response format.
func TestClientDiskUsage(t *testing.T) {
	h := engineHandler(sizedDisk{apitest.NewEngine()})
	c, ctx := newClient(t, h)
	u, err := c.DiskUsage(ctx, client.DiskUsageOptions{Verbose: true})
	if err != nil || u.Images.TotalSize != 12<<20 || len(u.Images.Items) != 1 || u.Containers.TotalSize != 11 {
		t.Errorf("usage %+v, %v", u, err)
	}

	for path, want := range map[string]string{
		"/v1.52/system/df?verbose=0&type=image": `{"ImageUsage":{"Reclaimable":3145728,"TotalCount":1,"TotalSize":12582912}}`,
		"/v1.51/system/df?type=volume":          `{"Volumes":[]}`,
		"/v1.51/system/df?type=build-cache":     `{"BuildCache":[]}`,
		"/v1.52/system/df?type=container":       `{"ContainerUsage":{"Reclaimable":7,"TotalSize":11},"Containers":[]}`,
	} {
		if w := request(t, h, "GET", path, "", ""); strings.TrimSpace(w.Body.String()) != want {
			t.Errorf("%s: %s; want %s", path, w.Body, want)
		}
	}

	w := request(t, h, "GET", "/v1.41/system/df?type=volume", "", "") // the parameter was added in 1.42
	for _, want := range []string{`"LayersSize":12582912`, `"Images":[{`,
		`"Containers":[]`, `"Volumes":[]`, `"BuildCache":[]`} {
		if !strings.Contains(w.Body.String(), want) {
			t.Errorf("usage of 1.41: %s; want %s", w.Body, want)
		}
	}
}
