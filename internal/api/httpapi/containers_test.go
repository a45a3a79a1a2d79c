package httpapi_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/moby/moby/api/types/image"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/api/httpapi/apitest"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/engine/fake"
)

// dataOnNode2 is a swarm that has its volumes on node2.
type dataOnNode2 struct{ volumeBackend }

// volumeBackend can be embedded without hiding the method that has the name of its interface.
type volumeBackend = httpapi.SwarmVolumes

func (dataOnNode2) FindVolumeElsewhere(_ context.Context, name, _ string) (control.VolumeElsewhere, error) {
	node2 := []string{"node2"}
	return map[string]control.VolumeElsewhere{
		"data":    {Hostnames: node2, IsComposeMode: true},
		"stray":   {Hostnames: node2, IsComposeMode: true},
		"lost":    {Hostnames: node2, IsComposeMode: true, IsLost: true},
		"swarmed": {Hostnames: node2},
	}[name], nil
}

func TestAContainerGetsNoEmptyNamesakeOfTheSwarmsVolume(t *testing.T) {
	config := apitest.Config(apitest.NewEngine(), apitest.NewSwarm(apitest.Outside))
	config.Homes = dataOnNode2{}
	handler := httpapi.New(config)
	request(t, handler, "POST", "/volumes/create", jsonType, `{"Name":"stray"}`)

	for _, c := range []struct {
		mounts string
		status int
		want   string
	}{
		{`"Binds":["data:/d:ro"]`, 400, "shoal --node node2"},
		{`"Mounts":[{"Type":"volume","Source":"data","Target":"/d"}]`, 400, "shoal volume create data"},
		{`"Binds":["stray:/d"]`, 201, "gets another volume of that name"},
		{`"Binds":["lost:/d"]`, 201, "shoal volume adopt"},
		{`"Binds":["swarmed:/d"]`, 201, "shoal --node node2"},
		{`"Binds":["other:/d"]`, 201, `"Warnings":[]`},
	} {
		body := fmt.Sprintf(`{"Image":"hello:1","HostConfig":{%s}}`, c.mounts)
		w := request(t, handler, "POST", "/containers/create", jsonType, body)
		if w.Code != c.status || !strings.Contains(w.Body.String(), c.want) {
			t.Errorf("%s: got %d %s, want %d and %q", body, w.Code, w.Body, c.status, c.want)
		}
	}
}

// labeledImages is an engine whose images all have the label shoal.egress=public.
type labeledImages struct{ *fake.Engine }

func (e labeledImages) InspectImage(
	ctx context.Context,
	ref string,
	platform *ocispec.Platform,
) (*image.InspectResponse, error) {
	img, err := e.Engine.InspectImage(ctx, ref, platform)
	if err != nil {
		return nil, err
	}

	img.Config = &dockerspec.DockerOCIImageConfig{}
	img.Config.Labels = map[string]string{"shoal.egress": "public"}
	return img, nil
}

func TestStandaloneContainersTakeNoFirewallLabels(t *testing.T) {
	for _, c := range []struct {
		image, labels string
		status        int
		want          string
	}{
		{"hello:1", `"shoal.publish.from":"203.0.113.7"`, 400, "would close nothing"},
		{"hello:1", `"shoal.publish.from.80":"private"`, 400, "127.0.0.1"},
		{"hello:1", `"shoal.publish.address":"10.0.0.1"`, 400, "would close nothing"},
		{"hello:1", `"shoal.egress":"none"`, 400, "--internal"},
		{"hello:1", `"shoal.egres":"none"`, 400, "would close nothing"},
		{"hello:1", `"shoal.egress":"public","shoal.publish.from":"none"`, 400, "shoal.publish.from"},
		{"hello:1", `"shoal.egress":"public"`, 201, "Id"},
		{"hello:1", `"shoal.egress":"any","shoal.publish.from":"any"`, 201, "Id"},
		{"hello:1", `"shoal.edge":"false","shoal.logs.keep":"1d","shop.egress":"none"`, 201, "Id"},
		{"absent", `"shoal.egress":"public"`, 404, "No such image"}, // the client pulls, and asks again
	} {
		body := fmt.Sprintf(`{"Image":%q,"Labels":{%s}}`, c.image, c.labels)
		w := request(t, engineHandler(labeledImages{apitest.NewEngine()}), "POST", "/containers/create", jsonType, body)
		if w.Code != c.status || !strings.Contains(w.Body.String(), c.want) {
			t.Errorf("%s: got %d %s, want %d and %q", body, w.Code, w.Body, c.status, c.want)
		}
	}
}
