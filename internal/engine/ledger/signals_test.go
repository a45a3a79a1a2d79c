package ledger

import (
	"testing"
)

func TestParseSignal(t *testing.T) {
	for name, want := range map[string]int{
		"term": 15, "IOT": 6, "RTMIN": 34, "SIGRTMIN+3": 37, "RTMAX": 64, "SIGRTMAX-14": 50,
		"RTMAX+1": 0, "RTMIN-1": 0, "RTMAX-31": 0, "RTMIN+9223372036854775807": 0, "RTMAXX": 0,
	} {
		if got, err := ParseSignal(name); int(got) != want || (err != nil) != (want == 0) {
			t.Errorf("%s: %d, %v; want %d", name, got, err, want)
		}
	}
}
