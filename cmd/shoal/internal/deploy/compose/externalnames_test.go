package compose

import (
	"io"
	"testing"
)

func TestExternalVolumeKeepsANameThatBeginsWithTheProject(t *testing.T) {
	files := writeFiles(t, nil, "name: shop\nservices: {db: {image: x, volumes: ['data:/d']}}\n"+
		"volumes: {data: {external: true, name: shop_data}}\n")

	for keepsOldBehavior, want := range map[bool]string{false: "shop_data", true: "data"} {
		opts := Options{Files: files, Reading: ReadingCompose, KeepsOldBehavior: keepsOldBehavior}
		stack, err := Load("shop", opts, io.Discard)
		if err != nil {
			t.Fatal(err)
		}

		if got := stack.Services[0].TaskTemplate.ContainerSpec.Mounts[0].Source; got != want {
			t.Errorf("old behavior %t: got the volume %s, want %s", keepsOldBehavior, got, want)
		}
	}
}
