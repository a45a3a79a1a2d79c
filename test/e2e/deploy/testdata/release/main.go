// Command release serves gRPC on port 81 and a page with a script on port 80.
// Its argument is its version, or names a fault.
package main

import (
	"context"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
)

var version = os.Args[1]

func main() {
	listener, err := net.Listen("tcp", ":81")
	if err != nil {
		log.Fatal(err)
	}

	server := grpc.NewServer(grpc.UnaryInterceptor(serveCall))
	healthpb.RegisterHealthServer(server, health.NewServer())
	go func() { log.Fatal(server.Serve(listener)) }()
	log.Fatal(http.ListenAndServe(":80", http.HandlerFunc(servePage)))
}

func serveCall(ctx context.Context, request any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	switch version {
	case "rpc-late": // the status comes in a trailer
		_ = grpc.SendHeader(ctx, nil)
		fallthrough
	case "rpc-early":
		return nil, status.Error(codes.Internal, "broken")
	}
	return next(ctx, request)
}

func servePage(w http.ResponseWriter, r *http.Request) {
	script := "/app-" + version + ".js"
	if version == "missing" || r.URL.Path != "/" && r.URL.Path != script {
		http.NotFound(w, r)
		return
	}

	if version == "half" {
		w.Header().Set("Content-Length", fmt.Sprint(2*len(script)))
	}
	fmt.Fprint(w, script)
}
