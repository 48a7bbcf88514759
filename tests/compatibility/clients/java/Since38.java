// The operation that releases 3.7 and 3.8 have added.

package clients;

import static clients.Session.say;
import static clients.Session.sorted;


class Since38 {
    static void run(Session client) throws Exception {
        say("whoAmI", () -> sorted(client.whoAmI()));
    }
}
