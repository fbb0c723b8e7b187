package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.Test;

/** No release moves an entity to another partition unnoticed. All releases agree on the home of the first seat. */
class EntityHomesTest extends OnCluster {
    private static final Sums DECLARED = declaring(Home.before("/"));
    private static final Sums MOVED = declaring(Home.constant("tosca"));
    private static final Sums COMPUTED = new Sums("seat") {
        @Override
        public String home(String key) {
            return key.split("/")[0];
        }
    };
    private static final Sums COMPUTED_AND_MOVED = new Sums("seat") {
        @Override
        public String home(String key) {
            return "tosca";
        }
    };

    private static Sums declaring(Home declared) {
        return new Sums("seat") {
            @Override
            public Home home() {
                return declared;
            }
        };
    }

    /** Tries to sell nine seats. */
    private void assertSales(Sums release, int sold, int refused, String text) {
        Entities<Long, String> seats = client.entities(release, 4);
        List<String> refusals = new ArrayList<>();
        int sales = 0;
        for (String show : List.of("tosca", "aida", "salome")) {
            for (int number = 1; number <= 3; number++) {
                try {
                    int sale = seats.decide(show + "/" + number,
                        owners -> owners > 0 ? Changes.none(0) : Changes.of(List.of("1"), 1));
                    sales += sale;
                } catch (RefusedException e) {
                    refusals.add(e.getMessage());
                }
            }
        }
        assertEquals(List.of(sold, refused), List.of(sales, refusals.size()), refusals::toString);
        assertTrue(refusals.stream().allMatch(refusal -> refusal.contains(text)), refusals::toString);
    }

    @Test
    void aRecordedHomeRefusesAnyOther() {
        assertSales(DECLARED, 9, 0, "");
        assertSales(MOVED, 0, 9, "their home as the part before \"/\", not as the constant \"tosca\"");
        assertSales(COMPUTED_AND_MOVED, 0, 6, "their home as the part before \"/\"");
        assertSales(COMPUTED, 0, 0, "");
    }

    @Test
    void aChangedFunctionSellsNoSeatAgain() {
        assertSales(COMPUTED, 9, 0, "");
        assertSales(COMPUTED_AND_MOVED, 0, 6, "there changes it");
        assertSales(MOVED, 0, 6, "there changes it");
        assertSales(DECLARED, 0, 0, "");
    }

    @Test
    void aKeyWithoutTheSeparatorIsItsOwnHome() {
        assertEquals("tosca", Home.before("/").of("tosca"));
        assertThrows(IllegalArgumentException.class, () -> Home.before(""));
    }
}
