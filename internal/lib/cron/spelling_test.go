package cron

import (
	"testing"
	"time"
)

func TestSpellings(t *testing.T) {
	for text, want := range map[string]string{
		"0 2 * * 7":        "0 2 * * 0",
		"0 2 * * 1-7":      "0 2 * * 1,2,3,4,5,6,0",
		"0 2 * * SAT-SUN":  "0 2 * * 6,0",
		"0 2 * * 3,5-7/2":  "0 2 * * 3,5,0",
		"7 7 7 7 SUN-tue":  "7 7 7 7 SUN-tue",
		"0 2 * * */7":      "0 2 * * */7",
		"@every 1d12h":     "@every 36h",
		"@every 90s":       "@every 90s",
		"@Daily":           "@daily",
		"TZ=UTC 0 2 * * 7": "TZ=UTC 0 2 * * 0",
	} {
		if got := Plain(text); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
		if _, err := Parse(text, ""); err != nil {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func TestZoneInTheSchedule(t *testing.T) {
	s, err := Parse("CRON_TZ=Asia/Tokyo 0 9 * * 7", "")
	if err != nil {
		t.Fatal(err)
	}

	friday := time.Date(2026, 1, 2, 0, 0, 0, 0, time.UTC)
	if got, want := s.Next(friday, friday), friday.AddDate(0, 0, 2); !got.Equal(want) {
		t.Errorf("got %s, want %s", got, want)
	}
}
