package opscmd

import (
	"archive/tar"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// A bundle holds the diagnostics that "pemba debug bundle" collects. Its exported fields are written to
// bundle.json in the archive.
type bundle struct {
	Time time.Time `json:"create_time"`
	// Version is the version of the binary that collected the bundle.
	Version string `json:"version"`
	// Missing says what could not be collected, and why.
	Missing []string `json:"errors"`

	// files maps paths in the archive to their contents.
	files map[string][]byte
}

// A bundleNode collects the files of one node. It is not safe for concurrent use.
type bundleNode struct {
	addr string
	// server is the client for this node, or nil if the node is unreachable or has rejected the credentials.
	server *cli.Servers
	// status is nil if the node has not reported one.
	status  *pb.GetStatusResponse
	files   map[string][]byte
	missing []string
}

// collect gathers diagnostics from the nodes in --addr. Unless o.nodeOnly is set, it also gathers them from
// the other cluster members that those nodes report.
func (b *bundle) collect(ctx context.Context, s *cli.Servers, o bundleOptions) {
	b.Missing = []string{}
	b.files = map[string][]byte{}
	nodes := openBundleNodes(ctx, s, s.Addrs)
	if !o.nodeOnly {
		addrs, missing := otherMembers(nodes)
		b.Missing = append(b.Missing, missing...)
		nodes = append(nodes, openBundleNodes(ctx, s, addrs)...)
	}

	var wg sync.WaitGroup
	// Several addresses may lead to the same node. Query each node only once, because it cannot record two
	// CPU profiles at a time.
	isQueried := map[string]bool{}
	for _, n := range nodes {
		if n.server == nil {
			continue
		}
		defer n.server.Close()
		id := n.status.GetClusterId() + " " + n.status.GetNodeId()
		if n.status == nil || !isQueried[id] {
			wg.Go(func() { n.collectDiagnostics(ctx, o.cpuProfile) })
		}
		isQueried[id] = true
	}
	wg.Wait()

	for _, n := range nodes {
		b.Missing = append(b.Missing, n.missing...)
		for name, data := range n.files {
			b.files[n.directory()+"/"+name] = data
		}
	}
}

// openBundleNodes connects to the nodes at addrs, and collects their status.
func openBundleNodes(ctx context.Context, s *cli.Servers, addrs []string) []*bundleNode {
	var nodes []*bundleNode
	var wg sync.WaitGroup
	for _, addr := range addrs {
		n := &bundleNode{addr: addr, files: map[string][]byte{}}
		nodes = append(nodes, n)
		wg.Go(func() { n.open(ctx, s) })
	}
	wg.Wait()
	return nodes
}

// otherMembers finds the cluster members that the given nodes know about but that are not yet in the list. It
// returns their client addresses, and a message for each member whose address is unknown.
func otherMembers(nodes []*bundleNode) (addrs, missing []string) {
	others := map[string]*pb.NodeStatus{}
	for _, n := range nodes {
		for _, m := range n.status.GetNodes() {
			if others[m.GetId()].GetClientAddress() == "" {
				others[m.GetId()] = m
			}
		}
	}
	for _, id := range slices.Sorted(maps.Keys(others)) {
		addr := others[id].GetClientAddress()
		switch {
		case slices.ContainsFunc(nodes, func(n *bundleNode) bool { return n.status.GetNodeId() == id || n.addr == addr }):
			// This member is already in nodes.
		case addr == "":
			missing = append(missing, fmt.Sprintf("node %s: the other nodes cannot tell its client address: %s", id, problemText(others[id].GetErrorMessage())))
		default:
			addrs = append(addrs, addr)
		}
	}
	return addrs, missing
}

// open connects to the node and collects its status. It leaves n.server nil if the node is unreachable or
// rejects the credentials.
func (n *bundleNode) open(ctx context.Context, s *cli.Servers) {
	server, err := s.DialOnly(n.addr)
	if err != nil {
		n.noteMissing("all files", err)
		return
	}
	status, err := pb.NewClusterServiceClient(server).GetStatus(ctx, &pb.GetStatusRequest{IncludeNodes: true})
	if slices.Contains([]codes.Code{codes.Unavailable, codes.Unauthenticated, codes.PermissionDenied}, cli.CodeOf(err)) {
		n.noteMissing("all files", err)
		server.Close()
		return
	}
	// Keep the connection even if the status request failed. A hung node may still return goroutine stacks
	// that show why.
	n.server = server
	if err != nil {
		n.noteMissing("status.json", err)
		return
	}
	n.status = status
	omitPrivateTexts(status)
	text, err := protojson.MarshalOptions{Multiline: true, UseProtoNames: true, EmitDefaultValues: true}.Marshal(status)
	if err != nil {
		n.noteMissing("status.json", err)
		return
	}
	n.files["status.json"] = text
}

var quotedText = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)

// omitPrivateTexts redacts the status fields that may contain request data or credentials.
func omitPrivateTexts(status *pb.GetStatusResponse) {
	if status.GetBackup().GetErrorMessage() != "" {
		// The error may quote the URL or the credentials of the storage.
		status.Backup.ErrorMessage = "(omitted)"
	}
	alarms := slices.Clone(status.GetAlarms())
	for _, n := range status.GetNodes() {
		alarms = append(alarms, n.GetAlarms()...)
	}
	for _, a := range alarms {
		a.Message = withoutNames(a.GetMessage())
	}
	for _, p := range status.GetProblems() {
		p.Message = withoutNames(p.GetMessage())
	}
}

// withoutNames redacts tenant, sync and key names from a problem message. It treats every quoted string as a
// name, except for pemba command lines.
func withoutNames(detail string) string {
	return quotedText.ReplaceAllStringFunc(detail, func(quoted string) string {
		if strings.HasPrefix(quoted, `"pemba `) {
			return quoted
		}
		return "(omitted)"
	})
}

// bundleFiles lists the diagnostics to collect from each node, in order.
var bundleFiles = []struct {
	name string
	kind internalpb.Diagnostic
}{
	{"goroutine.pprof", internalpb.Diagnostic_DIAGNOSTIC_GOROUTINE_PROFILE},
	{"settings.txt", internalpb.Diagnostic_DIAGNOSTIC_SETTINGS},
	{"metrics.txt", internalpb.Diagnostic_DIAGNOSTIC_METRICS},
	{"heap.pprof", internalpb.Diagnostic_DIAGNOSTIC_HEAP_PROFILE},
	{"cpu.pprof", internalpb.Diagnostic_DIAGNOSTIC_CPU_PROFILE},
}

// collectDiagnostics fetches the diagnostics in bundleFiles from the node. It sends a separate request for
// each, so that one hung request does not lose the others.
func (n *bundleNode) collectDiagnostics(ctx context.Context, cpuProfile time.Duration) {
	for _, f := range bundleFiles {
		request := &internalpb.DiagnoseRequest{Diagnostic: f.kind}
		if f.kind == internalpb.Diagnostic_DIAGNOSTIC_CPU_PROFILE {
			if cpuProfile == 0 {
				continue
			}
			request.Duration = durationpb.New(cpuProfile)
			n.server = n.server.WithTimeout(n.server.Timeout + cpuProfile)
		}
		reply, err := internalpb.NewNodeInfoServiceClient(n.server).Diagnose(ctx, request)
		switch {
		case err == nil:
			n.files[f.name] = reply.GetData()
		case len(n.files) == 0 && cli.IsUnreachable(err):
			n.noteMissing("all other files", err)
			return
		default:
			n.noteMissing(f.name, err)
		}
	}
}

func (n *bundleNode) noteMissing(what string, err error) {
	n.missing = append(n.missing, fmt.Sprintf("%s of %s: %s", what, n.addr, cli.OneLine(cli.FormatError(err))))
}

var unsafeInPath = regexp.MustCompile(`[^a-zA-Z0-9._-]+`)

// directory returns the name of the node's directory in the archive. The node ID and the address may come
// from a server, so they are sanitized before they are used in a path.
func (n *bundleNode) directory() string {
	return unsafeInPath.ReplaceAllString(cmp.Or(n.status.GetNodeId(), "unknown")+"-at-"+n.addr, "_")
}

// writeArchive writes bundle.json and the nodes' files to out as a tar.gz archive.
func (b *bundle) writeArchive(out io.Writer) error {
	manifest, err := json.MarshalIndent(b, "", "  ")
	if err != nil {
		return err
	}
	b.files["bundle.json"] = append(manifest, '\n')
	compressed := gzip.NewWriter(out)
	archive := tar.NewWriter(compressed)
	for _, name := range slices.Sorted(maps.Keys(b.files)) {
		data := b.files[name]
		if err := archive.WriteHeader(&tar.Header{Name: "pemba-debug/" + name, Mode: 0o600, Size: int64(len(data)), ModTime: b.Time}); err != nil {
			return err
		}
		if _, err := archive.Write(data); err != nil {
			return err
		}
	}
	return errors.Join(archive.Close(), compressed.Close())
}
