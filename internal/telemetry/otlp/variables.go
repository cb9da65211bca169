package otlp

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
)

const (
	protocolGRPC = "grpc"
	protocolHTTP = "http/protobuf"
)

// variable returns the value of an environment variable, trimmed as the SDK trims it.
func variable(name string) string { return strings.TrimSpace(os.Getenv(name)) }

// exporterName returns the name of the variable that decides an exporter setting, such as "ENDPOINT". The variable
// for traces overrides the one for all signals.
func exporterName(setting string) string {
	if name := "OTEL_EXPORTER_OTLP_TRACES_" + setting; variable(name) != "" {
		return name
	}
	return "OTEL_EXPORTER_OTLP_" + setting
}

func exporterSetting(setting string) string { return variable(exporterName(setting)) }

func isEnabled() bool {
	return exporterSetting("ENDPOINT") != "" &&
		!strings.EqualFold(variable("OTEL_TRACES_EXPORTER"), "none") && !strings.EqualFold(variable("OTEL_SDK_DISABLED"), "true")
}

// protocol returns the export protocol. The specification's default is HTTP, but some platforms inject only an
// endpoint with the standard port of OTLP/gRPC.
func protocol() string {
	fallback := protocolHTTP
	if u, err := url.Parse(exporterSetting("ENDPOINT")); err == nil && u.Port() == "4317" {
		fallback = protocolGRPC
	}
	return cmp.Or(strings.ToLower(exporterSetting("PROTOCOL")), fallback)
}

// checkVariables finds the invalid values that the SDK does not report. It ignores most of them, and panics on a
// negative queue size. Errors never quote a value, because it may be a secret.
func checkVariables() error {
	errs := []error{
		checkEndpoint(exporterName("ENDPOINT")),
		checkChoice(exporterName("PROTOCOL"), protocolGRPC, protocolHTTP),
		checkChoice(exporterName("COMPRESSION"), "gzip", "none"),
		checkChoice(exporterName("INSECURE"), "true", "false"),
		checkChoice("OTEL_SDK_DISABLED", "true", "false"),
		checkChoice("OTEL_TRACES_EXPORTER", "otlp", "none"),
		checkNumber(exporterName("TIMEOUT"), 0),
		checkNumber("OTEL_BSP_EXPORT_TIMEOUT", 0),
		checkNumber("OTEL_BSP_SCHEDULE_DELAY", 1),
		checkNumber("OTEL_BSP_MAX_QUEUE_SIZE", 1),
		checkNumber("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", 1),
	}
	if strings.EqualFold(variable("OTEL_TRACES_SAMPLER_ARG"), "NaN") {
		errs = append(errs, errors.New("OTEL_TRACES_SAMPLER_ARG must be a number from 0 to 1"))
	}
	if (exporterSetting("CLIENT_CERTIFICATE") == "") != (exporterSetting("CLIENT_KEY") == "") {
		errs = append(errs, fmt.Errorf("%s and %s must be set together", exporterName("CLIENT_CERTIFICATE"), exporterName("CLIENT_KEY")))
	}
	return errors.Join(errs...)
}

func checkEndpoint(name string) error {
	u, err := url.Parse(variable(name))
	// The SDK drops a URL's password. But one with an unescaped "/", "?" or "#" is parsed as a part of the address,
	// which export errors quote.
	if err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Hostname() == "" || strings.Contains(u.Path+u.RawQuery+u.Fragment, "@") {
		return fmt.Errorf("%s must be an http or https URL, such as http://collector:4318", name)
	}
	return nil
}

func checkChoice(name string, choices ...string) error {
	if value := strings.ToLower(variable(name)); value != "" && !slices.Contains(choices, value) {
		return fmt.Errorf("%s must be %s", name, strings.Join(choices, " or "))
	}
	return nil
}

func checkNumber(name string, lowest int) error {
	// The SDK allocates its whole queue at startup.
	const highest = 10_000_000
	value := variable(name)
	if n, err := strconv.Atoi(value); value != "" && (err != nil || n < lowest || n > highest) {
		return fmt.Errorf("%s must be an integer from %d to %d", name, lowest, highest)
	}
	return nil
}

// headerRedactor returns a replacer that hides each word of the exporter's header values.
func headerRedactor() *strings.Replacer {
	// Hiding a shorter word, such as the "1" of "tenant=1", would garble addresses and status codes.
	const minSecretBytes = 4
	var pairs []string
	for header := range strings.SplitSeq(exporterSetting("HEADERS"), ",") {
		_, value, _ := strings.Cut(header, "=")
		value, _ = url.PathUnescape(value) // The SDK has accepted the value.
		// Also split at the characters that a JSON or HTML response may escape.
		for word := range strings.FieldsFuncSeq(value, func(c rune) bool { return strings.ContainsRune(` =+/\"'&<>`, c) }) {
			if len(word) >= minSecretBytes {
				pairs = append(pairs, word, "***")
			}
		}
	}
	return strings.NewReplacer(pairs...)
}
