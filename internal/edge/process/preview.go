package process

import (
	"net"
	"os"
	"syscall"
)

// PassPreviewConn gives the edge a connection that a preview's task has made to the preview's own address.
// The caller closes its copy. An older edge refuses, because it would serve every route.
func (s *Supervisor) PassPreviewConn(conn net.Conn, stack string, hasTLS bool) error {
	fd, err := descriptorOf(conn)
	if err != nil {
		return err
	}

	edge, err := dialControl(s.control)
	if err != nil {
		return err
	}
	defer edge.Close()

	if _, err := call(edge, request{Op: opPreview, Stack: stack, HasTLS: hasTLS}); err != nil {
		return err
	}

	_, _, err = edge.WriteMsgUnix([]byte{0}, syscall.UnixRights(fd), nil)
	return err
}

// receivePreviewConn is the other end of [Supervisor.PassPreviewConn]. A failure closes the connection.
func (in *instance) receivePreviewConn(control *net.UnixConn, req request) {
	if req.Stack == "" || writeMessage(control, response{}) != nil {
		return
	}

	oob := make([]byte, syscall.CmsgSpace(4))
	_, n, _, _, err := control.ReadMsgUnix(make([]byte, 1), oob)
	if err != nil {
		return
	}

	messages, _ := syscall.ParseSocketControlMessage(oob[:n])
	if len(messages) != 1 {
		return
	}

	fds, _ := syscall.ParseUnixRights(&messages[0])
	for _, fd := range fds {
		file := os.NewFile(uintptr(fd), "connection of a preview")
		if conn, err := net.FileConn(file); err == nil {
			in.proxy.ServePreview(conn, req.Stack, req.HasTLS)
		}
		file.Close()
	}
}
