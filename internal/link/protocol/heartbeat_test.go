package protocol_test

import (
	"bytes"
	"testing"

	"shoal.dev/shoal/internal/link/protocol"
)

func FuzzReadBeat(f *testing.F) {
	var seed bytes.Buffer
	if err := protocol.WriteBeat(&seed, protocol.HeartbeatRequest{Applied: 7, Changed: true}); err != nil {
		f.Fatal(err)
	}

	f.Add(seed.Bytes())
	f.Add([]byte{0xff, 0xff, 0})
	f.Fuzz(func(t *testing.T, b []byte) {
		var first, second protocol.HeartbeatRequest
		var again bytes.Buffer
		if protocol.ReadBeat(bytes.NewReader(b), &first) != nil || protocol.WriteBeat(&again, first) != nil {
			return
		}

		if err := protocol.ReadBeat(&again, &second); err != nil || first.Applied != second.Applied {
			t.Errorf("got %+v, %v, want %+v", second, err, first)
		}
	})
}
