package source

import (
	"testing"

	"shoal.dev/shoal/internal/cluster"
)

func TestAStacksImageBelongsToNoOther(t *testing.T) {
	stacks := []string{"my-shop", "My-Shop", "my__shop", "my-shop_"}
	for _, stack := range stacks {
		img := &cluster.Image{Stack: stack, Names: []string{Repository(stack, "web")}}
		for _, other := range stacks {
			if img.BelongsTo(other) != (other == stack) {
				t.Errorf("%s of %s belongs to %s: %t", img.Names[0], stack, other, other != stack)
			}
		}
	}
}
