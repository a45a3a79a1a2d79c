package compose

import (
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
)

func TestExternalVolumeKeepsANameThatBeginsWithTheProject(t *testing.T) {
	files := writeFiles(t, nil, "name: shop\nservices: {db: {image: x, volumes: ['data:/d']}}\n"+
		"volumes: {data: {external: true, name: shop_data}}\n")

	for version, want := range map[string]string{"0.5": "shop_data", "0.4": "data"} {
		opts := Options{Files: files, Behavior: cluster.BehaviorAt(version)}
		var warnings strings.Builder
		stack, err := Load("shop", opts, &warnings)
		if err != nil {
			t.Fatal(err)
		}

		wantsWarning := want == "data"
		if warns := strings.Contains(warnings.String(), "uses data and not shop_data"); warns != wantsWarning {
			t.Errorf("got the warnings %q, want one: %t", &warnings, wantsWarning)
		}
		if got := stack.Services[0].TaskTemplate.ContainerSpec.Mounts[0].Source; got != want {
			t.Errorf("behaviors of %s: got the volume %s, want %s", version, got, want)
		}
	}
}
