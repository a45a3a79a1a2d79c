package carry

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
)

// FuzzFollowFields also finds the input again as a login, among other fields.
func FuzzFollowFields(f *testing.F) {
	f.Add([]byte("eyJ1c2VybmFtZSI6Im1lIn0="))
	f.Add([]byte{0x0a, 0x7f, 0x1a})
	f.Fuzz(func(t *testing.T, input []byte) {
		_, _ = followFields(input, loginFields)

		message := input
		for _, field := range slices.Backward(loginFields) {
			outer := protowire.AppendVarint(protowire.AppendTag(nil, 99, protowire.VarintType), 1)
			outer = protowire.AppendBytes(protowire.AppendTag(outer, field, protowire.BytesType), message)
			message = protowire.AppendString(protowire.AppendTag(outer, 98, protowire.BytesType), "other")
		}

		if got, err := followFields(message, loginFields); err != nil || !slices.Equal(got, input) {
			t.Errorf("got %q and %v, want %q", got, err, input)
		}
	})
}
