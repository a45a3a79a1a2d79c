package rpc

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/api/types"
)

func frame(t stdcopy.StdType, payload string) string {
	return string(binary.BigEndian.AppendUint32([]byte{byte(t), 0, 0, 0}, uint32(len(payload)))) + payload
}

// relay returns what a client gets of a node's stream that has the text and then ends with err.
func relay(t *testing.T, mediaType, text string, err error) []byte {
	t.Helper()
	resp := &http.Response{
		StatusCode: http.StatusSwitchingProtocols,
		Header:     http.Header{"Content-Type": {mediaType}},
		Body: struct {
			io.Reader
			io.WriteCloser
		}{Reader: io.MultiReader(strings.NewReader(text), iotest.ErrReader(err))},
	}
	if err := ExplainBrokenStream(resp); err != nil {
		t.Fatal(err)
	}

	got, _ := io.ReadAll(resp.Body) // the client sees no error, only the connection's end
	return got
}

func TestAClientFailsWhereverItsStreamBreaks(t *testing.T) {
	const stdout = "onetwo"
	first := frame(stdcopy.Stdout, "one")
	stream := first + frame(stdcopy.Stdout, "two")
	for cut := range len(stream) + 1 {
		for _, end := range []error{errors.New("the link broke"), io.EOF} {
			var out strings.Builder
			relayed := relay(t, types.MediaTypeMultiplexedStream, stream[:cut], end)
			_, err := stdcopy.StdCopy(&out, io.Discard, bytes.NewReader(relayed))

			isClean := end == io.EOF && cut%len(first) == 0
			if want := stdout[:cut/len(first)*3]; out.String() != want || (err == nil) != isClean {
				t.Errorf("%v after %d bytes: got %q, %v; want %q, clean: %t", end, cut, &out, err, want, isClean)
			}
		}
	}
}

func TestLargeFramesPass(t *testing.T) {
	large := strings.Repeat("0123456789", maxPayloadSize/4)
	stream := frame(stdcopy.Stderr, large) + frame(stdcopy.Stdout, "") + frame(stdcopy.Stdout, "end")

	var out, errOut strings.Builder
	relayed := relay(t, types.MediaTypeMultiplexedStream, stream, io.EOF)
	_, err := stdcopy.StdCopy(&out, &errOut, bytes.NewReader(relayed))
	if err != nil || out.String() != "end" || errOut.String() != large {
		t.Errorf("got %q, %d bytes of stderr and %v; want the end and %d", &out, errOut.Len(), err, len(large))
	}
}

func TestATerminalShowsWhyItsStreamBroke(t *testing.T) {
	got := relay(t, types.MediaTypeRawStream, "$ ", errors.New("no link"))
	if want := "$ \r\nshoal: the stream broke off: no link\r\n"; string(got) != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
