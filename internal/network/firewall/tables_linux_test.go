package firewall

import (
	"context"
	"os/exec"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/network/netns"
	"shoal.dev/shoal/test/need"
)

func TestAHostWithoutNft(t *testing.T) {
	need.Root(t)
	need.Programs(t, "nft")
	const (
		own      = "table ip shoal { chain forward { type filter hook forward priority 0; policy drop; }; }\n"
		harmless = "table ip empty { chain unused { drop; }; }\n" +
			"table bridge other { chain in { type filter hook forward priority 0; policy drop; }; }\n"
		input   = "table inet mine { chain in { type filter hook input priority 0; policy drop; }; }\n"
		forward = "table ip filter { chain FORWARD { type filter hook forward priority 0; policy drop; }; }\n"

		unread = "the program nft is not installed, so the rules of inet mine were not looked at"
		drops  = "the program nft is not installed, so the rules of inet mine, ip filter were not looked at; " +
			"they drop forwarded packets by default"
		remedy = "; install the package nftables"
	)

	for name, c := range map[string]struct {
		rules        string
		manage       bool
		err, warning string
	}{
		"no firewall":          {own + harmless, true, "", ""},
		"one that may be open": {own + input, false, unread, ""},
		"one to manage":        {own + input, true, unread, unread + remedy},
		"one that drops":       {own + input + forward, false, drops, drops + remedy},
	} {
		t.Run(name, func(t *testing.T) {
			ns, err := netns.Scratch()
			if err != nil {
				t.Fatal(err)
			}
			defer ns.Close()

			load := exec.Command("nft", "-f", "-")
			load.Stdin = strings.NewReader(c.rules)
			if err := ns.Do(load.Run); err != nil {
				t.Fatal(err)
			}

			w := NewWatcher(Config{
				Nft:        func(context.Context, string, ...string) ([]byte, error) { return nil, exec.ErrNotFound },
				Generation: func() (uint32, error) { return 1, nil },
				Traffic:    func() Traffic { return Traffic{} },
			}, c.manage)
			got := ""
			if err := ns.Do(func() error { return w.refresh(t.Context()) }); err != nil {
				got = err.Error()
			}

			if got != c.err || w.Warning() != c.warning {
				t.Errorf("got %q and the warning %q, want %q and %q", got, w.Warning(), c.err, c.warning)
			}
		})
	}
}

func FuzzChainMessage(f *testing.F) {
	f.Add([]byte("\x02\x00\x00\x00\x06\x00\x01\x00t\x00\x00\x00\x0c\x00\x04\x00\x08\x00\x01\x00\x00\x00\x00\x02"))
	f.Fuzz(func(t *testing.T, message []byte) {
		found := &NoNftError{}
		if err := found.add(message); err == nil && found.DropsForwarded && len(found.Tables) != 1 {
			t.Errorf("got %+v, want the table that drops", found)
		}
	})
}
