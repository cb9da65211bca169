package guard

import (
	"context"
	"fmt"
	"net"
	"reflect"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/types/known/emptypb"
)

// supportedGRPC is the minor version of google.golang.org/grpc that the guard is tested with.
const supportedGRPC = "1.85"

// transportStream lists methods of gRPC's internal stream type that grpc.ServerTransportStream
// leaves out. The guard needs them to read messages itself, because gRPC would buffer and decompress
// a whole message before the guard could count it. gRPC may change these methods in any release, so
// ProbeGRPC looks for them at startup.
type transportStream interface {
	Context() context.Context
	ReadMessageHeader(header []byte) error
	Read(n int) (mem.BufferSlice, error)
	RecvCompress() string
	SetSendCompress(name string) error
	WriteStatus(*status.Status) error
}

// transportOf returns the stream of a call that gRPC has passed to a handler.
func transportOf(ctx context.Context) (transportStream, error) {
	stream := grpc.ServerTransportStreamFromContext(ctx)
	transport, ok := stream.(transportStream)
	if !ok {
		return nil, unsupportedStream(stream)
	}
	return transport, nil
}

func unsupportedStream(stream any) error {
	return fmt.Errorf("this binary links google.golang.org/grpc v%s, whose stream type %T lacks methods that pemba needs; "+
		"pemba supports v%s.x, so select that version in go.mod", grpc.Version, stream, supportedGRPC)
}

// writeFramed queues data on a gRPC stream. The messages in data must already have their frame headers.
// writeFramed reports false if the stream has ended. It calls gRPC's Write method through reflection, because
// that method's last parameter has an internal type.
func writeFramed(transport transportStream, data mem.BufferSlice) bool {
	write := reflect.ValueOf(transport).MethodByName("Write")
	var noHeader []byte
	options := reflect.New(write.Type().In(2).Elem())
	return write.Call([]reflect.Value{reflect.ValueOf(noHeader), reflect.ValueOf(data), options})[0].IsNil()
}

// canWriteFramed reports whether transport has the method that writeFramed calls.
func canWriteFramed(transport transportStream) bool {
	write := reflect.ValueOf(transport).MethodByName("Write")
	return write.IsValid() && write.Type().String() == "func([]uint8, mem.BufferSlice, *transport.WriteOptions) error"
}

// ProbeGRPC returns an error if the guard cannot work with the version of gRPC that the program
// links. The error names that version and the supported one. A program that embeds a node may select
// any version, so the node calls ProbeGRPC before it starts. Without the probe, every gRPC call would
// fail with an internal error.
func ProbeGRPC() error {
	return probe(func(ctx context.Context) error {
		transport, err := transportOf(ctx)
		if err == nil && !canWriteFramed(transport) {
			return unsupportedStream(transport)
		}
		return err
	})
}

// probe calls inspect from inside a gRPC handler, with the handler's context, and returns the result. It
// makes an in-memory gRPC call to do so, because there is no other way to obtain gRPC's internal stream type.
func probe(inspect func(context.Context) error) error {
	result := make(chan error, 1)
	server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		result <- inspect(stream.Context())
		return nil
	}))
	defer server.Stop()
	listener := bufconn.Listen(4 << 10)
	go func() { _ = server.Serve(listener) }() // ends with Stop

	dial := func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }
	client, err := grpc.NewClient("passthrough:///probe", grpc.WithContextDialer(dial), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return fmt.Errorf("probe gRPC v%s: %w", grpc.Version, err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	// The handler sends no response, so the call always fails.
	err = client.Invoke(ctx, "/probe/Probe", &emptypb.Empty{}, &emptypb.Empty{})
	select {
	case err := <-result:
		return err
	default:
		return fmt.Errorf("probe gRPC v%s: %w", grpc.Version, err)
	}
}
