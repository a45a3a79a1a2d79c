package timespec

import "testing"

func TestPlain(t *testing.T) {
	for text, want := range map[string]string{"1d": "24h", "1w90m": "169h30m", "10S": "10s", "90s": "90s", "x": "x"} {
		if got := Plain(text); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

func TestDuration(t *testing.T) {
	for text, want := range map[string]string{" 90s": "90 s", "14m": "14 min", "2H": "2 h", "1w": "7 days"} {
		if d, err := Duration(text); err != nil || Approximate(d) != want {
			t.Errorf("%q: %s, %v", text, Approximate(d), err)
		}
	}

	for _, text := range []string{"", "5", "-1m", "1M", "soon"} {
		if d, err := Duration(text); err == nil {
			t.Errorf("%q: %s", text, d)
		}
	}
}
