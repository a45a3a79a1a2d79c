package text_test

import (
	"testing"

	"shoal.dev/shoal/internal/lib/text"
)

func TestNearest(t *testing.T) {
	candidates := []string{"keep", "keeps", "http", "dns"}
	for word, want := range map[string]string{
		"keeps": "keeps", "kep": "keep", "htpp": "http", "https": "http", "keepx": "keep", "": "dns",
	} {
		if got := text.Nearest(word, candidates); got != want {
			t.Errorf("Nearest(%q) = %q, want %q", word, got, want)
		}
	}
}
