package timespec

import "testing"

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
