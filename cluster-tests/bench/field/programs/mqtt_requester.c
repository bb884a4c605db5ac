/* Sends MQTT 5 requests to an echo through a broker, in a closed loop.
 *
 * usage: mqtt_requester PORT TOPIC IN_FLIGHT BYTES SECONDS
 *
 * It warms up for half of SECONDS, measures for SECONDS, and prints the responses per second.
 */

#include <mosquitto.h>
#include <mqtt_protocol.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#define RESPONSE_TOPIC "responses"

struct load {
    const char *topic;
    int in_flight;
    int bytes;
    char *payload;
    uint64_t requests;
    uint64_t responses;
};

static void check(int error) {
    if (error != MOSQ_ERR_SUCCESS) {
        fprintf(stderr, "%s\n", mosquitto_strerror(error));
        exit(1);
    }
}

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

static void send_request(struct mosquitto *client, struct load *load) {
    mosquitto_property *properties = NULL;
    load->requests++;
    mosquitto_property_add_string(&properties, MQTT_PROP_RESPONSE_TOPIC, RESPONSE_TOPIC);
    mosquitto_property_add_binary(&properties, MQTT_PROP_CORRELATION_DATA, &load->requests, sizeof load->requests);
    check(mosquitto_publish_v5(client, NULL, load->topic, load->bytes, load->payload, 0, false, properties));
    mosquitto_property_free_all(&properties);
}

static void on_response(struct mosquitto *client, void *data, const struct mosquitto_message *response) {
    struct load *load = data;
    if (response->payloadlen != load->bytes || memcmp(response->payload, load->payload, load->bytes) != 0) {
        fprintf(stderr, "the response differs from the request\n");
        exit(1);
    }
    load->responses++;
    send_request(client, load);
}

/* Returns the responses per second. */
static double run_for(struct mosquitto *client, struct load *load, double seconds) {
    double began = now();
    load->responses = 0;
    while (now() < began + seconds) {
        check(mosquitto_loop(client, 100, 1));
    }
    return load->responses / (now() - began);
}

int main(int argc, char **argv) {
    if (argc != 6) {
        fprintf(stderr, "usage: %s PORT TOPIC IN_FLIGHT BYTES SECONDS\n", argv[0]);
        return 2;
    }
    struct load load = {.topic = argv[2], .in_flight = atoi(argv[3]), .bytes = atoi(argv[4])};
    load.payload = calloc(load.bytes, 1);
    mosquitto_lib_init();
    struct mosquitto *client = mosquitto_new("requester", true, &load);
    mosquitto_int_option(client, MOSQ_OPT_PROTOCOL_VERSION, MQTT_PROTOCOL_V5);
    mosquitto_int_option(client, MOSQ_OPT_TCP_NODELAY, 1);
    mosquitto_message_callback_set(client, on_response);
    check(mosquitto_connect(client, "127.0.0.1", atoi(argv[1]), 60));
    check(mosquitto_subscribe(client, NULL, RESPONSE_TOPIC, 0));
    for (int sent = 0; sent < load.in_flight; sent++) {
        send_request(client, &load);
    }
    run_for(client, &load, atof(argv[5]) / 2);
    printf("%f\n", run_for(client, &load, atof(argv[5])));
    return 0;
}
