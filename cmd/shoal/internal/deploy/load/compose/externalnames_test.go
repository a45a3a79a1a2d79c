package compose

import (
	"strings"
	"testing"
)

func TestExternalVolumeKeepsANameThatBeginsWithTheProject(t *testing.T) {
	files := writeFiles(t, nil, "name: shop\nservices: {db: {image: x, volumes: ['data:/d']}}\n"+
		"volumes: {data: {external: true, name: shop_data}}\n")

	for mode, want := range map[Mode]string{ModeCompose: "shop_data", ModeSwarm: "data"} {
		opts := Options{Files: files, IsComposeMode: mode == ModeCompose}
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
			t.Errorf("mode %s: got the volume %s, want %s", mode, got, want)
		}
	}
}
