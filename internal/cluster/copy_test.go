package cluster

import (
	"net/netip"
	"reflect"
	"testing"
)

func TestDeepCopySharesNothing(t *testing.T) {
	type tree struct {
		Addr     netip.Addr
		Data     []byte
		Children map[string][]*tree
	}
	build := func() *tree {
		leaf := &tree{Addr: netip.MustParseAddr("fe80::1%eth0"), Data: []byte("a")}
		return &tree{Data: []byte{}, Children: map[string][]*tree{"x": {leaf, nil}, "y": nil}}
	}

	original := build()
	copied := deepCopy(original)
	if !reflect.DeepEqual(copied, original) {
		t.Fatalf("copied %+v as %+v", original, copied)
	}

	copied.Children["x"][0].Data[0] = 'b'
	copied.Children["x"][1] = &tree{}
	delete(copied.Children, "y")
	if !reflect.DeepEqual(original, build()) {
		t.Errorf("changing the copy changed the original: %+v", original)
	}
}
