package history

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash/crc32"
	"math"

	"shoal.dev/shoal/internal/lib/usage"
)

// A file is a header followed by its kind's rings. Numbers are little endian, and times are Unix seconds in 32 bits.
//
//	header: magic, version (16 bits), length of the JSON (16), last time (32), the usage.Subject as JSON
//	row:    time, number of measurements (32), a float32 for each of the kind's measures, CRC-32C of all that
//
// In the files of requests, a row has 32-bit counts in place of the measures: see type counts.
//
// Later versions must keep the fields up to the last time, by which a file expires.
const (
	magic         = "SHOALRNG"
	formatVersion = 1
	versionOffset = 8
	lengthOffset  = 10
	lastOffset    = 12
	subjectOffset = 16
	headerSize    = 4096
)

// Spans of time, in seconds.
const (
	minute = 60
	hour   = 60 * minute
	day    = 24 * hour
)

var (
	errDamaged = errors.New("the header is damaged")
	errNewer   = errors.New("the format is newer than this version of Shoal")

	byteOrder = binary.LittleEndian
	crcTable  = crc32.MakeTable(crc32.Castagnoli)
)

// ring is a part of a file with one row for each step. A row's place follows from its time, so nothing is ever moved.
type ring struct {
	step, span int64 // seconds
	offset     int64 // in the file
}

// layout describes the files of one kind.
type layout struct {
	measures []usage.Measure
	counted  bool   // rows hold counts instead of measures
	rings    []ring // finest first
	rowSize  int64
	fileSize int64
}

var layouts = map[usage.Kind]*layout{
	usage.Tasks:     newLayout(usage.Tasks, []ring{{step: 10, span: 6 * hour}, {step: minute, span: 2 * day}}),
	usage.Services:  newLayout(usage.Services, managerRings),
	usage.Nodes:     newLayout(usage.Nodes, managerRings),
	serviceRequests: newLayout(serviceRequests, managerRings),
	usage.Canaries:  newLayout(usage.Canaries, managerRings),
}

var managerRings = []ring{{step: 10, span: hour}, {step: minute, span: 2 * day}, {step: 10 * minute, span: 30 * day}}

func newLayout(kind usage.Kind, rings []ring) *layout {
	l := &layout{measures: kind.Measures(), fileSize: headerSize}
	l.rowSize = int64(4 * (len(l.measures) + 3))
	if kind == serviceRequests || kind == usage.Canaries {
		l.counted = true
		l.rowSize += 4 * numCounts
	}

	for _, r := range rings {
		r.offset = l.fileSize
		l.rings = append(l.rings, r)
		l.fileSize += r.span / r.step * l.rowSize
	}
	return l
}

// retention returns how long the coarsest ring keeps a row.
func (l *layout) retention() int64 { return l.rings[len(l.rings)-1].span }

// position returns the file offset of the row that covers a time.
func (l *layout) position(r ring, at int64) int64 { return r.offset + at%r.span/r.step*l.rowSize }

func roundDown(n, unit int64) int64 { return n - n%unit }
func roundUp(n, unit int64) int64   { return roundDown(n+unit-1, unit) }

// isStorable reports whether a time fits the format, with room to calculate.
func isStorable(at int64) bool { return at > 31*day && at < math.MaxUint32-day }

// row holds the values of one step.
type row struct {
	at     int64
	count  uint32
	values usage.Row
	counts *counts // nil unless the layout is counted
}

// rowSum combines rows of different times. Its zero value is empty.
type rowSum struct {
	count  uint32
	values usage.Accumulator
	counts *counts
}

func (sum *rowSum) add(r *row) {
	sum.count += r.count
	if r.counts == nil {
		sum.values.Add(&r.values, r.count)
		return
	}

	if sum.counts == nil {
		sum.counts = &counts{}
	}
	sum.counts.add(r.counts)
}

// mean returns the measures of the whole time.
func (sum *rowSum) mean() usage.Row {
	mean := sum.values.Mean()
	if sum.counts != nil {
		sum.counts.fill(&mean, sum.count)
	}
	return mean
}

func (l *layout) appendRow(buf []byte, r *row) []byte {
	start := len(buf)
	buf = byteOrder.AppendUint32(buf, uint32(r.at))
	buf = byteOrder.AppendUint32(buf, r.count)
	for _, m := range l.measures {
		buf = byteOrder.AppendUint32(buf, math.Float32bits(float32(r.values[m])))
	}
	if l.counted {
		buf = r.counts.appendTo(buf)
	}
	return byteOrder.AppendUint32(buf, crc32.Checksum(buf[start:], crcTable))
}

// decodeRow returns false for a row that was never written, or was torn by a power cut.
func (l *layout) decodeRow(data []byte) (row, bool) {
	end := len(data) - 4
	if int64(len(data)) != l.rowSize || crc32.Checksum(data[:end], crcTable) != byteOrder.Uint32(data[end:]) {
		return row{}, false
	}

	r := row{at: int64(byteOrder.Uint32(data)), count: byteOrder.Uint32(data[4:]), values: usage.EmptyRow()}
	for i, m := range l.measures {
		r.values[m] = usage.Value(math.Float32frombits(byteOrder.Uint32(data[8+4*i:])))
	}
	if l.counted {
		r.counts = decodeCounts(data[8:])
	}

	return r, true
}

type header struct {
	subject usage.Subject
	// last is a time after which the file has no row. It is set ahead, to spare writes.
	last int64
}

func (h *header) encode() ([]byte, error) {
	subject, err := json.Marshal(h.subject)
	if err != nil {
		return nil, err
	}
	if subjectOffset+len(subject) > headerSize {
		return nil, errors.New("the names of " + h.subject.ID + " are too long for its history file")
	}

	buf := byteOrder.AppendUint16([]byte(magic), formatVersion)
	buf = byteOrder.AppendUint16(buf, uint16(len(subject)))
	buf = byteOrder.AppendUint32(buf, uint32(h.last))
	return append(buf, subject...), nil
}

// decodeHeader fails with errDamaged or errNewer. With the latter, the last time is valid.
func decodeHeader(data []byte) (header, error) {
	if len(data) < subjectOffset || string(data[:versionOffset]) != magic {
		return header{}, errDamaged
	}

	h := header{last: int64(byteOrder.Uint32(data[lastOffset:]))}
	if byteOrder.Uint16(data[versionOffset:]) > formatVersion {
		return h, errNewer
	}

	end := subjectOffset + int(byteOrder.Uint16(data[lengthOffset:]))
	if end > len(data) || json.Unmarshal(data[subjectOffset:end], &h.subject) != nil {
		return header{}, errDamaged
	}

	return h, nil
}
