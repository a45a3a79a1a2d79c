package usage

import (
	"encoding/json"
	"testing"
	"time"
)

func wantJSON(t *testing.T, v any, want string) {
	t.Helper()
	if got, err := json.Marshal(v); err != nil || string(got) != want {
		t.Errorf("got %s, %v\nwant %s", got, err, want)
	}
}

func TestRowSince(t *testing.T) {
	sample := func(at int64, values map[Counter]uint64) *Sample {
		s := &Sample{At: time.Unix(at, 0), Counters: EmptyCounters()}
		for c, n := range values {
			s.Counters.Add(c, n)
		}
		return s
	}
	a := sample(100, map[Counter]uint64{
		CPUSeconds:        1e9,
		MemoryBytes:       8,
		Periods:           0,
		ThrottledPeriods:  0,
		SentBytes:         90,
		OpenedConnections: 90,
	})
	b := sample(110, map[Counter]uint64{
		CPUSeconds:        1e9 + 5,
		Periods:           100,
		ThrottledPeriods:  25,
		SentBytes:         20,
		OpenedConnections: 20,
	})

	wantJSON(t, a.RowSince(&Sample{}), `{"memory":8,"memory_peak":8}`)
	wantJSON(t, b.RowSince(a), `{"connections":2,"cpu":0.5,"cpu_peak":0.5,"throttled":0.25}`)
}

// Two tasks that peak at different times must not add up to a peak that never was.
func TestPeakOfAService(t *testing.T) {
	var overTime Accumulator
	for _, memories := range [][]Value{{9, 1}, {1, 7}} {
		swarm := Sums{}
		for _, memory := range memories {
			task := Measurement{Subject: Subject{ServiceID: "s"}, Row: EmptyRow()}
			task.Row[Memory] = memory
			node := Sums{}
			node.AddTask(task)
			swarm.Add("s", node.Rows()["s"])
		}

		row := swarm.Rows()["s"]
		overTime.Add(&row, 1)
	}

	wantJSON(t, overTime.Mean(), `{"memory":9,"memory_peak":10,"task_memory_peak":9,"tasks":2}`)
}

func TestMatches(t *testing.T) {
	task := Subject{
		ID:      "abcdefghijklmnop",
		Name:    "web.1",
		Service: "web",
		Slot:    1,
	}
	for name, want := range map[string]bool{
		"": true, "WEB": true, "web.1": true, "web.1.abcd": true, "web.abcd": true, "abcdefghijkl": true,
		"we": false, "web.10": false, "web.a": false, "web.2.abcd": false, "abcd": false,
	} {
		if got := (&Query{Name: name}).Matches(task); got != want {
			t.Errorf("%q matches: %v", name, got)
		}
	}
}

func FuzzRow(f *testing.F) {
	for _, seed := range []string{`{"cpu":0.5,"newer":1,"sent":null}`, `{"cpu":-1}`,
		`{"cpu":1e38}`, `{"cpu":"1"}`, `null`} {
		f.Add([]byte(seed))
	}

	f.Fuzz(func(t *testing.T, data []byte) {
		var r Row
		if json.Unmarshal(data, &r) != nil {
			return
		}
		for m, v := range r {
			if v < 0 || v > maxValue {
				t.Errorf("%s is %v", Measure(m), v)
			}
		}
	})
}
