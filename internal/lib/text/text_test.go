package text_test

import (
	"strings"
	"testing"

	"shoal.dev/shoal/internal/lib/text"
)

func TestWording(t *testing.T) {
	long := strings.Repeat("ä", 77)
	for _, tc := range []struct{ got, want string }{
		{text.Size(1_500_000), "1.5MB"},
		{text.List(nil), ""},
		{text.List([]string{"a"}), "a"},
		{text.List([]string{"a", "b", "c"}), "a, b and c"},
		{text.ListSome([]string{"a", "b"}, 2), "a, b"},
		{text.ListSome([]string{"a", "b", "c"}, 2), "a, b and 1 more"},
		{text.Fill([]string{long + " ", "b ", "c"}, " ", "  "), " " + long + " b\n  c"},
		{text.Fill([]string{long + long}, " ", "  "), " " + long + long},
	} {
		if tc.got != tc.want {
			t.Errorf("got %q, want %q", tc.got, tc.want)
		}
	}
}
