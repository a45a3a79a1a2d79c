package compose

import (
	"strings"
	"testing"
)

func TestExternalVolumeKeepsANameThatBeginsWithTheProject(t *testing.T) {
	files := writeFiles(t, nil, "name: shop\nservices: {db: {image: x, volumes: ['data:/d']}}\n"+
		"volumes: {data: {external: true, name: shop_data}}\n")

	for keepsOldBehavior, want := range map[bool]string{false: "shop_data", true: "data"} {
		opts := Options{Files: files, Reading: ReadingCompose, KeepsOldBehavior: keepsOldBehavior}
		var warnings strings.Builder
		stack, err := Load("shop", opts, &warnings)
		if err != nil {
			t.Fatal(err)
		}

		if warns := strings.Contains(warnings.String(), "uses data and not shop_data"); warns != keepsOldBehavior {
			t.Errorf("got the warnings %q, want one: %t", &warnings, keepsOldBehavior)
		}
		if got := stack.Services[0].TaskTemplate.ContainerSpec.Mounts[0].Source; got != want {
			t.Errorf("old behavior %t: got the volume %s, want %s", keepsOldBehavior, got, want)
		}
	}
}
