package cloud

import (
	"context"
	"io"
	"slices"
	"testing"
	"testing/synctest"
)

// The commands are tested with their providers, in cmd/shoal-cloud.

func FuzzHostKeyLabel(f *testing.F) {
	f.Add("ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f root@host")
	f.Add("ssh-ed25519 AAAA")
	f.Fuzz(func(t *testing.T, line string) {
		value, err := EncodeHostKey(line)
		if err != nil {
			return
		}

		keys := DecodeHostKeys(map[string]string{LabelHostKey: value, LabelOneTimeKey: line})
		if again, err := EncodeHostKey(slices.Concat(keys, []string{""})[0]); again != value || len(value) > 63 {
			t.Errorf("the label %q comes back as %q, %v", value, again, err)
		}
	})
}

// stuckProvider never finishes a removal.
type stuckProvider struct{ Provider }

func (stuckProvider) Remove(ctx context.Context, _ string) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestProviderStopsWithItsClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		requests, in := io.Pipe()
		out, responses := io.Pipe()
		hasEnded := false
		go func() {
			open := func(context.Context, Account) (Provider, error) { return stuckProvider{}, nil }
			responses.CloseWithError(Serve(t.Context(), requests, responses, open))
			hasEnded = true
		}()

		remote, err := OpenRemote(in, out, Account{})
		if err != nil {
			t.Fatal(err)
		}

		go func() { _ = remote.Remove(t.Context(), "prod") }()
		synctest.Wait()
		in.Close()
		synctest.Wait()
		if !hasEnded {
			t.Error("the provider goes on after its client was killed")
		}
	})
}
