package ruleset

import (
	"errors"
	"testing"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network/netns"
	"shoal.dev/shoal/internal/network/rule"
	"shoal.dev/shoal/test/need"
)

// However many changes the kernel refuses, the error names the first, nothing is applied, and the connection works on.
func TestARefusedBatch(t *testing.T) {
	need.Root(t)
	ns, err := netns.Scratch()
	if err != nil {
		t.Fatal(err)
	}
	defer ns.Close()

	conn, err := Connect(ns)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	table := Table{Family: unix.NFPROTO_IPV4, Name: "test"}
	for _, refusals := range []int{1, 5000, 0} { // 5,000 overflow the socket
		var b Batch
		w := b.In(table)
		w.AddTable()
		w.AddChain("good", []rule.Rule{{rule.TCP, rule.Accept}})
		for i := range refusals {
			w.DeleteElements(rule.Set{Name: "missing"}, []rule.Element{{Key: rule.Number(uint32(i))}})
		}

		if refusals > 0 {
			w.DeleteChain("later")
		}

		err := conn.Commit(&b)
		const want = "change nftables: delete element ip test missing: no such file or directory"
		if refusals == 0 && err != nil {
			t.Errorf("a good batch: %v", err)
		} else if refusals > 0 && (!errors.Is(err, unix.ENOENT) || err.Error() != want) {
			t.Errorf("%d refusals: got %v, want %s", refusals, err, want)
		}

		if exists, err := conn.HasChain(table, "good"); err != nil || exists != (refusals == 0) {
			t.Errorf("%d refusals: the chain exists: %v, %v", refusals, exists, err)
		}
	}
}
