package timespec

import (
	"strconv"
	"strings"
	"testing"
	"time"
	_ "time/tzdata"
)

func TestRange(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}

	now := time.Date(2026, 10, 25, 9, 0, 0, 0, berlin) // summer time ended at night
	show := func(t time.Time) string {
		if t.IsZero() {
			return ""
		}
		return t.In(berlin).Format("01-02 15:04:05.999")
	}

	for _, tt := range []struct{ since, until, from, to string }{
		{"", "", "", ""},
		{"22:00", "6:00", "10-24 22:00:00", "10-25 06:00:00"},
		{"09:00", "09:00", "10-25 09:00:00", "10-26 09:00:00"},
		{"08:00:30", "10:00", "10-25 08:00:30", "10-25 10:00:00"},
		{"", "10:00", "", "10-24 10:00:00"},
		{"2026-10-01 22:00", "06:00", "10-01 22:00:00", "10-02 06:00:00"},
		{" 7D ", "1w", "10-18 10:00:00", "10-18 10:00:00"},
		{"1d12h", "1.5d", "10-23 22:00:00", "10-23 22:00:00"},
		{"now", "-1s", "10-25 09:00:00", "10-25 09:00:01"},
		{"0", "60.5", "01-01 01:00:00", "01-01 01:01:00.5"},
		{"2026-07-01", "2026-07-01t08z", "07-01 00:00:00", "07-01 10:00:00"},
		{"2026-07-01-02:00", "2026-07-01T08:00:01.25+02:00", "07-01 04:00:00", "07-01 08:00:01.25"},
	} {
		from, to, err := Range(tt.since, tt.until, now)
		if err != nil || show(from) != tt.from || show(to) != tt.to {
			t.Errorf("%q to %q: got %s to %s, %v", tt.since, tt.until, show(from), show(to), err)
		}
	}

	for _, bad := range []string{"25:00", "7days", "d", "1..2d", "999999w", "2026-02-30", "last night", "1,5h", "1M"} {
		if _, _, err := Range("", bad, now); err == nil || !strings.Contains(err.Error(), strconv.Quote(bad)) {
			t.Errorf("%q: %v", bad, err)
		}
	}
}

// The client passes times on in RFC 3339, so they must read the same again.
func FuzzRange(f *testing.F) {
	for _, seed := range []string{"22:00", "1d12h", "1700000000.5", "2026-07-01T08"} {
		f.Add(seed)
	}

	now := time.Unix(1_800_000_000, 0).UTC()
	f.Fuzz(func(t *testing.T, text string) {
		first, _, err := Range(text, text, now)
		if year := first.UTC().Year(); err != nil || year < 0 || year > 9999 {
			return
		}

		again, _, err := Range(first.UTC().Format(time.RFC3339Nano), "", now)
		if err != nil || !again.Equal(first) {
			t.Errorf("%q is %v, then %v, %v", text, first, again, err)
		}
	})
}
