package usage

import (
	"testing"
	"time"
	"unsafe"
)

func TestBuckets(t *testing.T) {
	for d, want := range map[time.Duration]int{
		-1: 0, 0: 0, time.Millisecond: 0, time.Millisecond + 1: 1, 128 * time.Millisecond: 7, 129 * time.Millisecond: 8,
		16 * time.Second: 14, 17 * time.Second: 15, time.Hour: 15,
	} {
		if got := BucketOf(d); got != want {
			t.Errorf("%s: got bucket %d, want %d", d, got, want)
		}
	}
}

func TestQuantiles(t *testing.T) {
	l := Latency{0: 50, 4: 40, 15: 10}
	for q, want := range map[float64]Value{0.25: 0.0005, 0.5: 0.001, 0.7: 0.012, 0.99: 16.384} {
		if got := l.Quantile(q); got != want {
			t.Errorf("%g: got %g, want %g", q, got, want)
		}
	}
	if got := new(Latency).Quantile(0.5); got.Known() {
		t.Errorf("without requests: got %g", got)
	}
}

func TestPartsAddUp(t *testing.T) {
	var whole, sum Requests
	if size := unsafe.Sizeof(whole); size != 8*NumCounts {
		t.Fatalf("%d bytes are not %d counts", size, NumCounts)
	}

	for i, n := range whole.Counts() {
		*n = uint64(i * i)
	}
	for i := range 7 {
		sum = sum.Plus(whole.Part(i, 7))
	}
	if sum != whole || whole.Minus(sum.Plus(sum)) != (Requests{}) {
		t.Errorf("got %v, want %v", sum, whole)
	}
}
