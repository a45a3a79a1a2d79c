package dryrun

import (
	"fmt"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/roles"
)

func TestAPlanHidesOtherStacksNamesOfAnImage(t *testing.T) {
	c := comparison{operator: &roles.Person{Grants: []cluster.Grant{"operator:shop"}}}
	img := &cluster.Image{Stack: "bank", Names: []string{"swarm.alt/bank/ledger", "swarm.alt/shop/web"}}
	if got := fmt.Sprint(c.summarizeImage(img)); strings.Contains(got, "bank") || !strings.Contains(got, "shop/web") {
		t.Errorf("got %s, want only shop's name", got)
	}
}
